"""`Buffer`, the public class, which checks its arguments and passes them to a `Sender`.

Each process has its own sender. `Buffer` passes on only plain strings and integers, since a batch
that cannot be encoded would stay first in the sender's queue forever.
"""

from collections.abc import Callable
from typing import Self

from ..arguments import to_amount, to_float, to_str
from ..process import ProcessLocal
from .sender import Sender, log_unsent

MAX_AMOUNT = 2**53 - 1


class Buffer:
    """Sums increments and sends them from a background thread. Create it with `Counters.buffer`.

    An increment counts in the window in which it was added, according to the cluster's clock,
    unless that window expires during an outage. A forked child starts with an empty buffer.

    The buffer is flushed when the interpreter or a `multiprocessing` child exits. Call `close`
    yourself in a process that ends with `os._exit`, as RQ and Celery workers do.

    A signal handler may use the buffer. If it has interrupted another call of the buffer, its own
    call either works, or changes nothing and raises RuntimeError at once, as `print` can. A flush
    within a flush returns False.
    """

    def __init__(self, create_sender: Callable[[], Sender]) -> None:
        self._sender = ProcessLocal(create_sender)

    def add(self, name: str, amount: int = 1) -> None:
        """Queue an increment. This waits for the cluster only if the process is already exiting.

        Raises:
            TypeError: The name is not a string, or the amount is not an integer.
            ValueError: The amount is so large that the nodes would reject the counter's whole sum.
        """
        amount = int(amount) if isinstance(amount, int) else to_amount("amount", amount)
        if abs(amount) > MAX_AMOUNT:
            raise ValueError(f"`amount` must be from {-MAX_AMOUNT} to {MAX_AMOUNT}")
        self._sender.get().add(to_str("name", name), amount)

    def add_member(self, name: str, member: str) -> None:
        """Queue a member for a unique counter. A member counts as 1 in `pending` and `dropped`.

        Raises:
            TypeError: The name or the member is not a string. But None, as for an anonymous
                visitor, is only dropped, like an empty member.
        """
        member = "" if member is None else to_str("member", member)
        self._sender.get().add(to_str("name", name), amount=1, member=member)

    @property
    def pending(self) -> dict[str, int]:
        """The amounts that no node has acknowledged yet, by counter name."""
        return self._sender.get().pending()

    @property
    def dropped(self) -> int:
        """The total of the absolute amounts discarded because of a full buffer or a rejection.

        Do not add these amounts again. A rejected retry may have been counted on an earlier
        attempt.
        """
        return self._sender.get().dropped

    def flush(self, timeout: float = 5.0) -> bool:
        """Send everything that has been added so far.

        Returns:
            True on success. False if some increments are still `pending` after `timeout` seconds,
            or if any were `dropped` since the previous flush.
        """
        sender = self._sender.get()
        has_sent_all = sender.send_all(to_float("timeout", timeout))
        has_new_drops = sender.acknowledge_drops()
        return has_sent_all and not has_new_drops

    def close(self, timeout: float = 5.0) -> bool:
        """Like `flush`, but also log an error if any increments are left, since they may be lost.

        The buffer remains usable. Its thread exits by itself when it has nothing left to send.
        """
        is_flushed = self.flush(timeout)
        if not is_flushed:
            log_unsent(self.pending)
        return is_flushed

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
