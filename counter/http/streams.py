"""Responses that are sent piece by piece, for /watch and CSV exports."""

import contextlib

from counter.http.connections import Connection, ConnectionPhase
from counter.http.messages import Stream


def send_stream(connection: Connection, chunks: Stream) -> None:
    """Write each chunk, until there are no more, the client disconnects or the server stops."""
    connection.enter(ConnectionPhase.HANDLING)
    with contextlib.closing(chunks):
        for chunk in chunks:
            if chunk:
                connection.write(chunk)
                connection.enter(ConnectionPhase.HANDLING)
            elif connection.is_abandoned():
                return
            if connection.interruption:
                return


def encode_chunked(parts: Stream) -> Stream:
    """Frame a body for `Transfer-Encoding: chunked` (RFC 9112 section 7.1)."""
    for part in filter(None, parts):
        yield b"%x\r\n%b\r\n" % (len(part), part)
    yield b"0\r\n\r\n"
