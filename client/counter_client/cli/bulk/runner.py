"""Takes a bulk command through three phases, and tells the user how to finish if it stops.

A bulk command needs many requests, so it is not atomic. Instead, it changes nothing until it has
checked all that it can, and running it again finishes its work. In outline, each one is:

    runner.check(batches, check_batch)    Ask the nodes whether they would accept the batches.
    runner.write(batches, write_batch)    Send the batches, in order.
    runner.confirm()                      Wait until the writes would survive a crash.

The command itself only raises errors. The runner turns each into an exit status and advice:

    stopped by            while checking    while writing    while confirming
    a refusal             1                 75               75
    an unreachable node   69                75               75
    Ctrl-C or SIGTERM     130               130              130

1 and 69 promise that nothing has counted, so they also apply if the very first batch is not taken.
"""

import enum
import signal
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, NoReturn, override

import click

from ...errors import CounterError, NotCounted, Refused
from ...problems import Problem
from ...transport.results import is_throttled
from ..base import Command
from ..failures import ExitStatus, Stop, describe_error, fail, raise_interrupt, status_of
from ..output import excerpt, show_progress, warn
from .barriers import wait_until_safe
from .client import BulkClient

RUN_AGAIN = "run the same command again"


class Phase(enum.Enum):
    """Each value is the last line of a command that stops in that phase."""

    # This includes whatever the command does first, such as reading a file.
    CHECK = "nothing was {done}; to {verb} the {items}, {remedy}"
    WRITE = "stopped after {written:,} {items}; to finish, {remedy}"
    CONFIRM = "to make sure that nothing is missing, {remedy}"


class Wording(NamedTuple):
    """The words for a command's work, such as "import", "Importing", "imported" and "rows"."""

    verb: str
    doing: str
    done: str
    items: str


class Runner:
    """One run of a bulk command.

    Attributes:
        counters: The client.
        remedy: How to finish the work if it stops now. The command may change this at any time.
    """

    def __init__(self, counters: BulkClient, wording: Wording) -> None:
        self.counters = counters
        self.remedy = RUN_AGAIN
        self._wording = wording
        self._phase = Phase.CHECK
        self._items_written = 0

    def check[Batch: Sequence[object]](
        self, batches: Sequence[Batch], check_batch: Callable[[Batch], object]
    ) -> None:
        """Call `check_batch` with each batch. It must change no count."""
        self._for_each(batches, check_batch, "Checking")

    def write[Batch: Sequence[object]](
        self, batches: Sequence[Batch], write_batch: Callable[[Batch], object]
    ) -> None:
        """Call `write_batch` with each batch."""
        self._phase = Phase.WRITE
        self._for_each(batches, write_batch, self._wording.doing)

    def confirm(self) -> None:
        """Wait until the writes would survive a crash, or warn if that cannot be arranged.

        A run that has found nothing left to write must call this too. The run before it may have
        stopped right here, and left its writes in the memory of a single node.
        """
        self._phase = Phase.CONFIRM
        try:
            with show_progress("Waiting until the writes are safe"):
                wait_until_safe(self.counters)
        except CounterError as error:
            # Anonymous callers may not wait for a write. A revoked token gets the same error.
            if error.type != Problem.TOKEN_MISSING or self.counters.transport.has_token:
                raise
            warn(f"cannot check the writes without a token; if a node has crashed, {self.remedy}")

    def _for_each[Batch: Sequence[object]](
        self, batches: Sequence[Batch], handle: Callable[[Batch], object], activity: str
    ) -> None:
        total, done = sum(map(len, batches)), 0
        with show_progress(f"{activity} {total:,} {self._wording.items}", total, lambda: done):
            for batch in batches:
                handle(batch)
                done += len(batch)
                if self._phase is Phase.WRITE:
                    self._items_written += len(batch)

    # Stopping

    def run(self, command: Callable[[], None]) -> None:
        """Call a command's function. If anything stops it, exit with a status and advice."""
        try:
            command()
        except KeyboardInterrupt:
            fail(ExitStatus.INTERRUPTED, self._advise(self._phase))
        except Stop as stop:
            if self.counters.has_counted:
                fail(ExitStatus.MAY_HAVE_COUNTED, *stop.args)
            fail(ExitStatus.REFUSED, *stop.args, f"nothing was {self._wording.done}")
        except CounterError as error:
            self._fail_after_request(error)
        except Exception as error:  # A traceback would exit with 1, for "nothing was counted".
            traceback.clear_frames(error.__traceback__)  # Free the rows, or printing may fail too.
            if self._phase is Phase.CHECK:
                raise
            cause = "out of memory" if isinstance(error, MemoryError) else excerpt(repr(error))
            advice = self._advise(self._phase)
            fail(ExitStatus.MAY_HAVE_COUNTED, f"unexpected error: {cause}", advice)

    def _fail_after_request(self, error: CounterError) -> NoReturn:
        status, lines, phase = ExitStatus.MAY_HAVE_COUNTED, describe_error(error), self._phase
        if phase is Phase.CHECK:  # No count has changed, even if a dry run has had no response.
            status = status_of(error) if isinstance(error, Refused) else ExitStatus.UNREACHABLE
        elif phase is Phase.CONFIRM and error.type == Problem.NOT_ARRIVED:
            lines = ["some writes cannot be found; a node may have crashed and lost them"]
        elif phase is Phase.CONFIRM:
            lines[0] = f"all writes were accepted, but confirming them failed: {lines[0]}"
        elif not self._items_written and not self.counters.has_counted:
            status = status_of(error)
            phase = Phase.CHECK if isinstance(error, NotCounted) else phase
        if is_throttled(error):
            seconds = max(error.retry_after, self.counters.deadline)
            advice = f"to wait for it, raise --timeout well above {seconds:g}"
            lines.append(f"a gateway limits the rate of requests; {advice}")
        if status is ExitStatus.REFUSED:
            self.remedy = f"resolve that, and {self.remedy}"
        fail(status, *lines, self._advise(phase))

    def _advise(self, phase: Phase) -> str:
        words = self._wording._asdict()
        return phase.value.format(**words, written=self._items_written, remedy=self.remedy)


class BulkCommand(Command):
    """A subcommand whose function receives a `Runner` as `runner`, instead of a client."""

    client_class = BulkClient

    def __init__(self, *args: Any, wording: Wording, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.wording = wording

    @override
    def run(self, ctx: click.Context) -> None:
        runner = ctx.params["runner"] = Runner(ctx.params.pop("counters"), self.wording)
        previous_handler = signal.signal(signal.SIGTERM, raise_interrupt)
        try:
            runner.run(partial(super().run, ctx))
        finally:
            signal.signal(signal.SIGTERM, previous_handler)
