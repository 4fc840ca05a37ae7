"""Tables and progress bars for a person at a terminal, drawn with rich.

Importing rich takes longer than most commands do, and scripts never need it. So only output.py and
status.py import this module, inside a function, once they have found a terminal.

Strangers choose the names of counters, so no text is ever parsed as rich's markup or emoji codes.
"""

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from rich import box, progress
from rich.bar import Bar
from rich.console import Console, RenderableType
from rich.table import Column, Table
from rich.text import Text

from ..values import Count

BAR_SHARE = 0.25  # Bars take this much of the terminal's width.
MIN_WIDTH_FOR_BARS = 60  # A narrower terminal needs all of its space for labels and numbers.
PROGRESS_DELAY_S = 0.5  # A quicker step shows no progress, which would only flicker.

Cell = str | tuple[str, str]  # A text, or a text and its style, such as ("dead", "red").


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
        is_estimate = isinstance(count, Count) and not count.exact
        cells: list[RenderableType] = [label, f"≈{count:,}" if is_estimate else f"{count:,}"]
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


@contextlib.contextmanager
def show_progress(activity: str, total: int | None) -> Iterator[Callable[[int], None]]:
    """Draw a progress bar on standard error, as described in output.show_progress()."""
    columns: list[progress.ProgressColumn] = [
        progress.SpinnerColumn(),
        progress.TextColumn("{task.description}", markup=False),
    ]
    if total is not None:
        columns += [progress.BarColumn(bar_width=24), progress.TaskProgressColumn()]
    columns.append(progress.TimeElapsedColumn())

    # While the bar is shown, rich prints what is written to standard error above it.
    console = _create_console(stderr=True, soft_wrap=True)
    bar = progress.Progress(
        *columns, console=console, refresh_per_second=4, transient=True, redirect_stdout=False
    )
    task = bar.add_task(activity, total=total)

    def start() -> None:
        bar.start()
        console.show_cursor()  # rich hides it, and a command that is killed would leave it hidden.

    timer = threading.Timer(PROGRESS_DELAY_S, start)
    timer.name = "progress"
    timer.start()
    try:
        yield partial(bar.advance, task)
    finally:
        timer.cancel()
        timer.join()
        if bar.live.is_started:
            with contextlib.suppress(OSError):  # The terminal may have been closed.
                bar.stop()


def _create_table(columns: Sequence[Column]) -> Table:
    return Table(*columns, box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False)


def _create_console(*, stderr: bool = False, soft_wrap: bool = False) -> Console:
    return Console(stderr=stderr, soft_wrap=soft_wrap, markup=False, emoji=False, highlight=False)
