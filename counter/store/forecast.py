"""Tells how much of --max-counters and --max-windows a batch would take, for its dry run.

A dry run changes nothing, so each batch of a large import may pass although they do not fit
together. With a forecast for each, a client can add them up before it writes the first. The rules
that are predicted here are those of capacity.py.

The caller must hold the store's lock.
"""

from collections import defaultdict

from counter.crdt import blocks
from counter.errors import Reason
from counter.model.names import Name
from counter.model.windows import MAX_TIME
from counter.store import capacity
from counter.store.operations import Action, Budget, Forecast, Rejections, Write
from counter.store.state import FREE_ROWS, HASHES_PER_WINDOW, WINDOWS_PER_ROW, State

FULL = (Reason.COUNTERS_FULL, Reason.WINDOWS_FULL)

Amounts = dict[int, int]  # What a write gives to each window of one counter.


def predict(
    state: State, write: Write, windows: list[int], skipped: Rejections, now: float
) -> Forecast:
    """Return what an increment or a reset would add if the node had room for all of it.

    Args:
        windows: The window of each entry.
        skipped: The entries that fail a check. Those that merely do not fit are included.
        now: Unix time in seconds, which decides which counters are idle.
    """
    is_reset = write.action is Action.RESET
    names: dict[str, Name] = {}
    amounts: dict[str, Amounts] = defaultdict(dict)
    for position, (entry, window) in enumerate(zip(write.entries, windows, strict=True)):
        if position in skipped and skipped[position].reason not in FULL:
            continue
        counter = entry.name.counter
        if is_reset:  # The entries for one window are added up, and a sum of 0 erases it.
            amounts[counter][window] = amounts[counter].get(window, 0) + entry.amount
        elif entry.amount or entry.member is not None:  # Any amount writes the window.
            amounts[counter][window] = 1
        names[counter] = entry.name

    forecast = _measure_room(state, now)
    suffixes = {name.suffix for name in names.values()}
    idle_time = now - capacity.IDLE_AFTER_S
    current = {suffix: state.calendar.window_at(suffix.width, idle_time) for suffix in suffixes}
    for counter, by_window in amounts.items():
        _add_counter(state, forecast, counter, by_window, current[names[counter].suffix])
        if is_reset:
            _add_reset_windows(state, forecast, counter, by_window)
        else:
            _add_incremented_windows(state, forecast, counter, by_window)
    return forecast


def _measure_room(state: State, now: float) -> Forecast:
    """Return the forecast for a write that adds nothing."""
    config = state.config
    limit = config.max_windows - state.uniques.hash_count // HASHES_PER_WINDOW
    # Garbage counts as room, since it may be collected at any moment. That is each tombstone, and
    # each erased subtotal together with the row that has erased it.
    rows = len(state.table.rows) - 2 * len(state.corrections.maybe_erased)
    return Forecast(
        counter_room=config.max_counters - capacity.count_counters_in_use(state, now),
        windows=Budget(room=limit - state.index.window_count),
        rows=Budget(room=limit - (rows - FREE_ROWS) * WINDOWS_PER_ROW),
    )


def _add_counter(
    state: State, forecast: Forecast, counter: str, amounts: Amounts, current_window: int
) -> None:
    """Record whether a counter would be created, and whether it would start or stop being idle."""
    is_in_use = False
    if state.index.of(counter):
        is_in_use = any(state.index.select_written([counter], range(current_window, MAX_TIME)))
    elif any(amounts.values()):
        forecast.new_counters.append(counter)

    current_amounts = [amount for window, amount in amounts.items() if window >= current_window]
    if any(current_amounts):
        if not is_in_use:
            forecast.activated_counters.append(counter)
    elif current_amounts and is_in_use:
        forecast.freed_counters += 1


def _add_incremented_windows(
    state: State, forecast: Forecast, counter: str, amounts: Amounts
) -> None:
    """Record the cost of adding to some windows of a counter.

    Each writer has a row of its own for a block of 32 windows. So a window or a block that exists
    costs nothing if this node has written it, but else as much as a new one.
    """
    written_blocks = set(map(blocks.block_of, amounts))
    new_windows, new_blocks = len(amounts), len(written_blocks)
    if subtotals := state.index.of(counter):
        new_windows = sum(not state.index.keys_in_window(counter, window) for window in amounts)
        new_blocks = len(written_blocks.difference(subtotal.block for subtotal in subtotals))

    forecast.new_windows += new_windows
    forecast.windows.min_added += new_windows
    forecast.windows.max_added += len(amounts)
    forecast.rows.min_added += new_blocks * WINDOWS_PER_ROW
    forecast.rows.max_added += len(written_blocks) * WINDOWS_PER_ROW


def _add_reset_windows(state: State, forecast: Forecast, counter: str, amounts: Amounts) -> None:
    """Record the cost of setting some windows of a counter.

    Each value other than 0 takes a row. Each subtotal that it replaces takes another row to erase,
    until garbage collection removes both.
    """
    for window, amount in amounts.items():
        added = 1 if amount else 0
        erased = len(state.index.keys_in_window(counter, window))
        forecast.new_windows += 0 if erased else added
        forecast.windows.min_added += added - erased
        forecast.windows.max_added += added - erased
        forecast.rows.min_added += (added - erased) * WINDOWS_PER_ROW
        forecast.rows.max_added += (added + erased) * WINDOWS_PER_ROW
