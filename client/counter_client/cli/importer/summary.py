"""Counts and reports what became of the rows of an import."""

import enum
from collections import Counter
from dataclasses import dataclass, field

from ..failures import Stop
from ..output import excerpt, print_write_result, warn
from .rejections import Rejections, warn_of_each, warn_of_rejections

ADDED_EARLIER = (
    "an earlier run with the same key has added these rows, so they were not added again;"
    " use a new key only if they are new data, or if you have deleted their counts since"
)
HOW_TO_SET_SKIPPED = "to load the skipped rows, use --set again, with one row for each window"
HOW_TO_ADD_SKIPPED = (
    "to load the skipped rows, import a file with only those rows; "
    "adding an edited copy of the whole file under a new key would count the others twice"
)
SKIPPED_EARLIER = (
    "any rows that the earlier run skipped were left out again; if they are still missing, "
    "import a file with only those rows"
)
HOW_TO_START_OVER = (
    "if they were erased on purpose, nothing is left to do; another run does not restore them",
    "to start over, delete all of the file's counters, which erases their other counts too,"
    " and use --add with a new --key",
)


class Outcome(enum.Enum):
    """What happened to a row. Each value completes an output line such as "rows imported: 12"."""

    IMPORTED = "imported"
    ADDED_EARLIER = "added by an earlier run"
    # An earlier run sent this batch but skipped different rows, so either may be true of each row.
    ADDED_OR_SKIPPED_EARLIER = "that an earlier run added or skipped"
    SKIPPED = "skipped"
    # The node has replayed a retry, so either this run's first attempt or an earlier run has added
    # the batch. Unless a later batch settles that, the report counts these rows as imported.
    RETRIED = "retried"


@dataclass
class Summary:
    """The result of an import so far.

    Attributes:
        outcomes: How many rows had each outcome.
        skipped: The skipped rows, and why the nodes rejected them.
        earlier_names: The counters to which an earlier run has added.
        erased_names: Those of them that did not exist when this run came to their rows.
        retried_names: The counters of the RETRIED rows.
    """

    outcomes: Counter[Outcome] = field(default_factory=Counter)
    skipped: Rejections = field(default_factory=dict)
    earlier_names: set[str] = field(default_factory=set)
    erased_names: set[str] = field(default_factory=set)
    retried_names: set[str] = field(default_factory=set)

    def record(self, outcome: Outcome, row_count: int, rejections: Rejections) -> None:
        """Record the outcome of a batch. `row_count` includes its rejected rows."""
        if outcome is Outcome.ADDED_OR_SKIPPED_EARLIER:
            # Do not count any rows as skipped: the earlier run may have added those rejected now.
            self.outcomes[outcome] += row_count
        else:
            self.outcomes[outcome] += row_count - len(rejections)
            self.outcomes[Outcome.SKIPPED] += len(rejections)
            self.skipped |= rejections

    def record_earlier(self, names: set[str], missing: set[str]) -> None:
        """Record the counters of a batch that an earlier run has added, and which of them are gone.

        Every run sends the batches in the same order. So the earlier run has also sent the batches
        before this one, including any that were RETRIED.
        """
        self.outcomes[Outcome.ADDED_EARLIER] += self.outcomes.pop(Outcome.RETRIED, 0)
        self.earlier_names |= names | self.retried_names
        self.erased_names |= missing
        self.retried_names.clear()


def report(summary: Summary, rerun: str, *, replace: bool, skip_rejected: bool) -> None:
    """Print the result of an import, and fail if rows may be missing without --skip-rejected."""
    outcomes = summary.outcomes
    if retried := outcomes.pop(Outcome.RETRIED, 0):
        outcomes[Outcome.IMPORTED] += retried
        warn(f"{retried:,} rows were retried and have counted once, in this run or an earlier one")
    shown = [outcome for outcome in Outcome if outcomes[outcome] or outcome is Outcome.IMPORTED]
    lines = [f"rows {outcome.value}: {outcomes[outcome]:,}" for outcome in shown]
    print_write_result("\n".join(lines))

    if summary.skipped:
        warn_of_rejections(summary.skipped, rerun)
        warn(HOW_TO_SET_SKIPPED if replace else HOW_TO_ADD_SKIPPED)

    if summary.erased_names:
        report_erased_counters(summary)

    if outcomes[Outcome.ADDED_OR_SKIPPED_EARLIER]:
        if not skip_rejected:
            raise Stop(SKIPPED_EARLIER)
        warn(SKIPPED_EARLIER)
    elif outcomes[Outcome.ADDED_EARLIER] and not outcomes[Outcome.IMPORTED]:
        warn(ADDED_EARLIER)


def report_erased_counters(summary: Summary) -> None:
    """List the counters that have lost the rows of an earlier run, and fail if most have."""
    names = sorted(summary.erased_names)
    warn_of_each(f"{excerpt(name)}: reset or deleted since an earlier run" for name in names)
    warn(
        f"counters that no longer have the earlier run's rows: {len(names):,}"
        f" of {len(summary.earlier_names):,}"
    )
    if len(names) > len(summary.earlier_names) / 2:
        raise Stop(*HOW_TO_START_OVER)
