"""The amounts in a block of windows."""

import pytest

from counter.crdt import blocks

pytestmark = pytest.mark.quick

BLOCK = 641
FIRST = 20512  # the first of the block's 32 windows


def new_amounts(by_position):
    """Return the amounts for {position: amount}, where position 0 is the window FIRST."""
    amounts = blocks.EMPTY
    for position, amount in by_position.items():
        amounts = blocks.add(amounts, FIRST + position, amount)
    return amounts


def test_a_block_ends_with_the_last_window_that_was_written():
    amounts = new_amounts({2: 5, 0: 17})
    assert list(amounts.values) == [17, 0, 5]
    assert amounts.written == 0b101
    assert list(blocks.list_written(BLOCK, amounts)) == [(FIRST, 17), (FIRST + 2, 5)]
    assert blocks.last_written(BLOCK, amounts) == FIRST + 2


def test_adding_leaves_the_original_unchanged():
    original = new_amounts({0: 1})
    blocks.add(original, FIRST, amount=1)
    assert original == new_amounts({0: 1})
    assert len(blocks.EMPTY.values) == 0


def test_zero_differs_from_never_written():
    amounts = new_amounts({1: 3})
    amounts = blocks.add(amounts, FIRST + 1, amount=-3)

    assert blocks.get(amounts, FIRST) is None
    assert blocks.get(amounts, FIRST + 1) == 0
    assert blocks.get(amounts, FIRST + 2) is None

    assert not blocks.is_written(BLOCK, amounts, range(FIRST, FIRST + 1))
    assert blocks.is_written(BLOCK, amounts, range(FIRST + 1, FIRST + 2))
    assert not blocks.is_written(BLOCK, amounts, range(FIRST + 2, FIRST + 3))


def test_amounts_beyond_64_bits_are_exact():
    amounts = new_amounts({0: 2**63 - 1, 1: 7})
    amounts = blocks.add(amounts, FIRST, amount=2**63 + 2)
    assert list(amounts.values) == [2**64 + 1, 7]


def test_subtotals_add_up_window_by_window():
    subtotals = [new_amounts({0: 1, 2: 2}), new_amounts({0: 10}), new_amounts({2: -2, 3: 4})]
    assert blocks.add_up(subtotals) == blocks.Amounts([11, 0, 0, 4], written=0b1101)


def test_a_period_may_begin_and_end_outside_the_block():
    subtotals = blocks.Subtotals([BLOCK], [new_amounts({0: 1, 1: 2, 2: 4, 31: 8})])
    assert blocks.total(subtotals, range(FIRST + 1, FIRST + 3)) == 6
    assert blocks.total(subtotals, range(FIRST - 1, FIRST + 99)) == 15


@pytest.mark.parametrize("sign", [1, -1], ids=["positive", "negative"])
def test_an_array_widens_as_its_amounts_grow(sign):
    amounts = new_amounts({0: 7})
    for amount, total, bytes_per_window in [
        (100, 100, 1),
        (20_000, 20_100, 2),
        (2_000_000_000, 2_000_020_100, 4),
        (9_000_000_000_000_000_000, 9_000_000_002_000_020_100, 8),
    ]:
        amounts = blocks.add(amounts, FIRST + 1, sign * amount)
        assert list(amounts.values) == [7, sign * total]
        assert amounts.values.itemsize == bytes_per_window


def test_adding_to_a_shared_block_leaves_it_unchanged():
    shared = blocks.single(FIRST + 1, amount=5)
    blocks.add(shared, FIRST + 1, amount=1)
    assert blocks.single(FIRST + 1, amount=5) is shared
    assert shared == new_amounts({1: 5})
