"""Tables and progress bars for a person at a terminal, drawn with rich.

Importing rich takes longer than most commands do, and scripts never need it. So this module is
imported with `lazy`, and used only once a terminal has been found.

Strangers choose the names of counters, so no text is ever parsed as rich's markup or emoji codes.
"""

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Self

from rich import box, progress
from rich.bar import Bar
from rich.console import Console, RenderableType
from rich.control import Control
from rich.segment import ControlType, Segment, Segments
from rich.table import Column, Table
from rich.text import Text

from ..values import Count

BAR_SHARE = 0.25  # Bars take this much of the terminal's width.
MIN_WIDTH_FOR_BARS = 60  # A narrower terminal needs all of its space for labels and numbers.
MIN_TABLE_WIDTH = 30  # With too little space, rich cuts off numbers and drops whole columns.
MIN_LABEL_WIDTH = 11  # This includes the gap between a label and its count.
PROGRESS_DELAY_S = 0.5  # A quicker step shows no progress, which would only flicker.
PROGRESS_INTERVAL_S = 0.25
ERASE_LINE = Control(ControlType.CARRIAGE_RETURN, (ControlType.ERASE_IN_LINE, 2))

Cell = str | tuple[str, str]  # A text, or a text and its style, such as ("dead", "red").


def has_room_for_table(counts: Iterable[int] = ()) -> bool:
    """Return whether the terminal is wide enough for a table, with these counts beside labels."""
    count_width = max(map(len, map(_format_count, counts)), default=0)
    return _create_console().width >= max(MIN_TABLE_WIDTH, MIN_LABEL_WIDTH + count_width)


def print_counts(heading: str, counts: Sequence[tuple[str, int]], *, has_bars: bool) -> None:
    """Print (label, count) pairs as a table. A long label wraps, so that no number is cut off."""
    console = _create_console()
    has_bars = has_bars and console.width >= MIN_WIDTH_FOR_BARS
    columns = [Column(heading, overflow="fold"), Column("Count", justify="right", no_wrap=True)]
    if has_bars:
        columns.append(Column(no_wrap=True))
    table = _create_table(columns)

    values = [count for _label, count in counts]
    low, high = min(0, *values), max(1, *values)
    bar_width = int(BAR_SHARE * console.width)
    for label, count in counts:
        cells: list[RenderableType] = [label, _format_count(count)]
        if has_bars:  # A negative bar extends to the left of zero.
            begin, end = min(0, count) - low, max(0, count) - low
            color = "red" if count < 0 else "cyan"
            cells.append(Bar(high - low, begin, end, width=bar_width, color=color))
        table.add_row(*cells)
    console.print(table)


def print_table(headings: Sequence[str], rows: Iterable[Sequence[Cell]]) -> None:
    """Print a table of texts."""
    table = _create_table([Column(heading, overflow="fold") for heading in headings])
    for row in rows:
        table.add_row(*[Text.assemble(cell) for cell in row])
    _create_console().print(table)


def print_line(*parts: Cell) -> None:
    """Print a line. The terminal wraps it, so that a command in it can be copied in one piece."""
    _create_console().print(Text.assemble(*parts), soft_wrap=True)


class ProgressLine:
    """A progress bar on standard error, which a thread draws during a `with` block. Thread-safe.

    rich's own live display would also draw while the command is a background job, and would
    overwrite what the user is typing.
    """

    def __init__(self, activity: str, total: int | None, count_done: Callable[[], int]) -> None:
        columns: list[progress.ProgressColumn] = [
            progress.SpinnerColumn(),
            progress.TextColumn("{task.description}", markup=False),
        ]
        if total is not None:
            columns += [progress.BarColumn(bar_width=24), progress.TaskProgressColumn()]
        columns.append(progress.TimeElapsedColumn())

        self._console = _create_console(stderr=True)
        self._bar = progress.Progress(*columns, console=self._console)
        self._task = self._bar.add_task(activity, total=total)
        self._count_done = count_done if total else lambda: 0
        self._has_ended = threading.Event()
        self._thread = threading.Thread(target=self._draw_until_ended, name="progress", daemon=True)
        # Guards the terminal's last line, and `_is_drawn`. It is reentrant, because the warning
        # about a missed interrupt can come in the middle of another warning.
        self._lock = threading.RLock()
        self._is_drawn = False

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        self._thread.join()
        self._erase()

    @contextlib.contextmanager
    def hidden(self) -> Iterator[None]:
        """Erase the bar for the duration of a block, which can then print a message."""
        with self._lock:
            self._erase()
            yield

    def _draw_until_ended(self) -> None:
        pause_s = PROGRESS_DELAY_S
        while not self._has_ended.wait(pause_s):
            pause_s = PROGRESS_INTERVAL_S
            self._bar.update(self._task, completed=self._count_done())
            # After Ctrl-C, the terminal appends ^C, which must not wrap to another line.
            options = self._console.options.update_width(max(self._console.width - 3, 0))
            lines = self._console.render_lines(self._bar.get_renderable(), options, pad=False)
            with self._lock:
                self._replace_line(lines[0] if lines else [])

    def _erase(self) -> None:
        if self._is_drawn:
            self._replace_line([])

    def _replace_line(self, segments: list[Segment]) -> None:
        may_draw = not self._console.is_dumb_terminal and _is_in_foreground()
        self._is_drawn = may_draw and bool(segments)
        if may_draw:
            # The terminal may have been closed. The console's block makes this a single write.
            with contextlib.suppress(OSError), self._console:
                self._console.control(ERASE_LINE)
                self._console.print(Segments(segments), end="")


def _is_in_foreground() -> bool:
    """Return False if the shell has given the terminal to another job, or to its own prompt."""
    try:
        return sys.platform == "win32" or os.tcgetpgrp(sys.stderr.fileno()) == os.getpgrp()
    except OSError:  # This is not our controlling terminal, so it has no job control for us.
        return True


def _format_count(count: int) -> str:
    is_estimate = isinstance(count, Count) and not count.exact
    return f"≈{count:,}" if is_estimate else f"{count:,}"


def _create_table(columns: Sequence[Column]) -> Table:
    return Table(*columns, box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False)


def _create_console(*, stderr: bool = False) -> Console:
    return Console(stderr=stderr, markup=False, emoji=False, highlight=False)
