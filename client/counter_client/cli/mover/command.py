"""The options of `counter move`, the order of its steps, and its messages."""

import contextlib
from collections.abc import Iterator

import click

from ...errors import Refused
from ...problems import Problem
from ..base import complete_name, describe_refusal, main
from ..bulk import BulkClient, BulkCommand, before_writing, confirm_writes, wait_for_every_node
from ..output import (
    ExitStatus,
    advise_retry,
    excerpt,
    fail,
    print_write_result,
    show_progress,
    warn,
)
from .reading import Contents, Move, read_contents, require_responses
from .renaming import Renaming, parse_renamings
from .writing import find_rejection, send_moves, split_moves

MAX_PASSES = 4

NOTHING_MOVED = "nothing was moved"
RUN_AGAIN = "run the same command again"

# These replace a node's own advice, which is to delete counters or to leave out windows. In the
# middle of a move, OLD and NEW each have a part of the counts, so following it would lose some.
EXPLANATIONS: dict[str, str] = {
    Problem.WINDOWS_FULL: "a node has no room for a second copy; raise the nodes' --max-windows",
    Problem.COUNTERS_FULL: "a node has no room for a second copy; raise the nodes' --max-counters",
    Problem.WINDOW_EXPIRED: (
        "the nodes do not keep NEW as far back as OLD; raise --keep for NEW or, if they have"
        " already expired those windows under that name, choose another"
    ),
}


@main.command(cls=BulkCommand)
@click.argument("olds", metavar="OLD...", nargs=-1, required=True, shell_complete=complete_name)
@click.argument("new", shell_complete=complete_name)
@click.option("--prefix", "is_prefix", is_flag=True, help="OLD and NEW are prefixes.")
@click.option("--dry-run", is_flag=True, help="Only check the move, and list the counters.")
@click.option("-y", "--yes", is_flag=True, help="With --prefix: do not ask for confirmation.")
def move(
    *,
    counters: BulkClient,
    olds: tuple[str, ...],
    new: str,
    is_prefix: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Rename or merge counters, with all their windows.

    The counts of OLD are added to any that NEW has, and OLD stays with 0. Both may be in use
    meanwhile, but not as a balance or a limit. Every node must be up. It is always safe to run the
    command again.
    """
    renamings = parse_renamings(olds, new, is_prefix=is_prefix)
    with before_writing(NOTHING_MOVED):
        require_responses(counters)
        contents = read_contents(counters, renamings)
        refuse_missing(renamings, contents)
        refuse_rejected(counters, contents.moves)

    if dry_run:
        print_plan(contents)
        return
    if is_prefix and contents.moves and not yes:
        ask_for_confirmation(contents.moves)
        with before_writing(NOTHING_MOVED):  # The answer may have taken any time.
            contents = read_contents(counters, renamings)

    with while_moving(f"stopped; to finish, {RUN_AGAIN}"):
        contents = move_until_empty(counters, renamings, contents)
    if contents.moves:
        fail(
            ExitStatus.MAY_HAVE_COUNTED,
            f"windows left: {describe(contents.moves)}",
            f"a program or another move still writes to OLD; once it has stopped, {RUN_AGAIN}",
        )

    command = "counter delete --strict --prefix" if is_prefix else "counter delete --strict"
    warn(f"OLD now counts 0; once no program or other move writes to it, use `{command}`")
    warn_of_unique_counters(contents)


def move_until_empty(
    counters: BulkClient, renamings: list[Renaming], contents: Contents
) -> Contents:
    """Move the contents, and then what has arrived meanwhile. Return what the last read found."""
    moved = 0
    for _pass in range(MAX_PASSES):
        moved += move_once(counters, contents.moves)
        # Wait even if there was nothing to move, since an earlier run may have stopped right here.
        # And wait before the read, so that no crash can undo what the read finds.
        confirm_writes(counters, RUN_AGAIN)
        # At a node that lacks the move, a deletion of OLD would erase the increments but not the
        # subtractions, and leave OLD negative.
        wait_for_every_node(counters)
        contents = read_contents(counters, renamings)
        if not contents.moves:
            break
    print_write_result(f"windows moved: {moved:,}")
    return contents


def move_once(counters: BulkClient, moves: list[Move]) -> int:
    """Send the moves, and return how many windows have moved."""
    warn_of_negative_counts(moves)
    moved = 0
    with show_progress(f"Moving {len(moves):,} windows", len(moves)) as advance:
        for batch in split_moves(moves):
            with while_moving(f"windows left: {len(moves) - moved:,}; to finish, {RUN_AGAIN}"):
                moved += send_moves(counters, batch)
            advance(len(batch))
    return moved


# Errors


@contextlib.contextmanager
def while_moving(advice: str) -> Iterator[None]:
    """If the block fails or is interrupted, exit with the `advice` on how to finish."""
    with advise_retry(advice, has_written=True):
        try:
            yield
        except Refused as error:
            problem = EXPLANATIONS.get(error.type) or describe_refusal(error)
            fail(ExitStatus.MAY_HAVE_COUNTED, problem, advice)


def refuse_missing(renamings: list[Renaming], contents: Contents) -> None:
    for renaming in renamings:
        if renaming.old in contents.existing:
            continue
        old = excerpt(renaming.old)
        if renaming.is_prefix:
            problem = f"no counter begins with {old}; `counter ls` lists the names"
        else:
            problem = f"there is no counter {old}; give a whole name such as a@1d, or add --prefix"
        fail(ExitStatus.REFUSED, problem, NOTHING_MOVED)


def refuse_rejected(counters: BulkClient, moves: list[Move]) -> None:
    if rejection := find_rejection(counters, moves):
        row, reason = rejection
        problem = EXPLANATIONS.get(reason.type) or excerpt(reason)
        advice = f"{NOTHING_MOVED}; once that is resolved, {RUN_AGAIN}"
        fail(ExitStatus.REFUSED, f"{excerpt(row.name)}: {problem}", advice)


# Other messages


def print_plan(contents: Contents) -> None:
    for old, new in dict.fromkeys((each.old, each.new) for each in contents.moves):
        click.echo(f"{old}\t{new}")
    click.echo(f"windows to move: {len(contents.moves):,}")
    warn_of_negative_counts(contents.moves)
    warn_of_unique_counters(contents)


def ask_for_confirmation(moves: list[Move]) -> None:
    counter_count = len({each.old for each in moves})
    example = f"{moves[0].old} to {moves[0].new}"
    click.confirm(f"Move {counter_count:,} counters, such as {example}?", abort=True, err=True)


def warn_of_negative_counts(moves: list[Move]) -> None:
    if negative := [each for each in moves if each.amount < 0]:
        warn(f"OLD has negative counts, which lower NEW: {describe(negative)}")


def warn_of_unique_counters(contents: Contents) -> None:
    for name in sorted(contents.unique_names):
        warn(f"left behind: {name}")
    if contents.unique_names:
        warn("unique counters cannot be moved, and deleting the prefix would erase them")


def describe(moves: list[Move]) -> str:
    """Return a text like "3, such as 17 in views@1d at 2026-11-03"."""
    first = moves[0]
    window = f"{first.old} at {first.at}" if first.at else first.old
    return f"{len(moves):,}, such as {first.amount:,} in {window}"
