"""The API token, which can be rotated while the application runs if it comes from a file.

The functions here hold the token in their variables, so call them only below `hides_token`.
"""

import os
import re
from pathlib import Path

from ..arguments import to_str

VISIBLE_ASCII = re.compile("[!-~]+")


class Token:
    """The token of one client. Thread-safe.

    Args:
        text: The token. The default is $COUNTER_TOKEN, or else the file in $COUNTER_TOKEN_FILE.

    Attributes:
        text: The current token, which is empty if there is none.

    Raises:
        ValueError: The token is malformed.
        OSError: The token file cannot be read.
    """

    def __init__(self, text: str | None) -> None:
        self._file: Path | None = None
        self.text = to_str("token", text or os.environ.get("COUNTER_TOKEN", ""))
        if not self.text and (name := os.environ.get("COUNTER_TOKEN_FILE")):
            file = Path(name).absolute()  # The application may change its working directory.
            self.text = _read_token(file)
            if file.is_file():  # A pipe, as from a shell's <(...), can be read only once.
                self._file = file
        if self.text:
            _check_token(self.text)

    def renew(self, refused: str) -> bool:
        """Read the token file again, and return whether it has a token other than `refused`."""
        if self._file is None or not self._file.is_file():
            return False
        try:
            text = _read_token(self._file)
            _check_token(text)
        except OSError, ValueError:
            # The file may be empty while it is being replaced. The next refusal reads it again.
            return False

        # Another thread may have switched to the new token since this thread's request was sent.
        # That request must still be repeated, so compare with its token, not with the current one.
        self.text = text
        return text != refused


def _read_token(file: Path) -> str:
    # The codec utf-8-sig skips the byte order mark that some Windows editors write.
    return file.read_text("utf-8-sig", errors="replace").strip()


def _check_token(text: str) -> None:
    """Raise ValueError if a token cannot be sent in an Authorization header."""
    if not VISIBLE_ASCII.fullmatch(text):
        raise ValueError(
            "the token, or its file, must be one word of visible ASCII characters;"
            " if COUNTER_TOKEN_FILE names a node's list of tokens, set COUNTER_TOKEN to one of them"
        )
