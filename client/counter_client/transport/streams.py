"""Server-sent event streams, which carry the values of a watched counter."""

import contextlib
import json
import threading
from collections.abc import Iterator

import urllib3

from .node import EVENT_PREFIX, Response, log

STREAM_READ_BYTES = 8192


class EventStreams:
    """The open server-sent event streams of a client, which another thread can interrupt."""

    def __init__(self) -> None:
        self.closed = threading.Event()
        self._open: set[urllib3.BaseHTTPResponse] = set()

    def read(self, response: Response) -> Iterator[int]:
        """Yield the counts in a stream until it ends, fails or is interrupted."""
        stream = response.stream
        if stream is None:
            return
        self._open.add(stream)
        unparsed = b""
        try:
            yield response.json["count"]
            while not self.closed.is_set() and (data := stream.read1(STREAM_READ_BYTES)):
                *lines, unparsed = (unparsed + data).split(b"\n")
                for line in lines:
                    if line.startswith(EVENT_PREFIX):
                        yield json.loads(line.removeprefix(EVENT_PREFIX))["count"]
        except urllib3.exceptions.HTTPError as error:
            log.info("stream failed: node=%s reason=%s", response.node.url, error)
        finally:
            self._open.discard(stream)
            stream.close()

    def close(self) -> None:
        """Interrupt all readers."""
        self.closed.set()
        for stream in self._open.copy():
            # shutdown() raises one of these errors if the stream has ended in the meantime.
            with contextlib.suppress(OSError, ValueError, RuntimeError):
                stream.shutdown()
