"""The amounts in a block of windows."""

from counter.crdt import blocks

BLOCK, FIRST = 641, 20512


def new_amounts(by_position):
    amounts = blocks.EMPTY
    for position, amount in by_position.items():
        amounts = blocks.add(amounts, FIRST + position, amount)
    return amounts


def test_a_block_ends_with_the_last_window_that_was_written():
    amounts = new_amounts({2: 5, 0: 17})
    assert (list(amounts.values), amounts.written) == ([17, 0, 5], 0b101)
    assert list(blocks.list_written(BLOCK, amounts)) == [(FIRST, 17), (FIRST + 2, 5)]
    assert blocks.last_written(BLOCK, amounts) == FIRST + 2


def test_adding_leaves_the_original_unchanged():
    original = new_amounts({0: 1})
    blocks.add(original, FIRST, 1)
    assert original == new_amounts({0: 1})
    assert len(blocks.EMPTY.values) == 0


def test_zero_differs_from_never_written():
    amounts = blocks.add(new_amounts({1: 3}), FIRST + 1, -3)
    windows = range(FIRST, FIRST + 3)
    assert [blocks.get(amounts, window) for window in windows] == [None, 0, None]
    totals = [blocks.total({BLOCK: [amounts]}, range(window, window + 1)) for window in windows]
    assert totals == [None, 0, None]


def test_amounts_beyond_64_bits_are_exact():
    amounts = blocks.add(new_amounts({0: 2**63 - 1, 1: 7}), FIRST, 2**63 + 2)
    assert list(amounts.values) == [2**64 + 1, 7]


def test_subtotals_add_up_window_by_window():
    subtotals = [new_amounts({0: 1, 2: 2}), new_amounts({0: 10}), new_amounts({2: -2, 3: 4})]
    assert blocks.add_up(subtotals) == blocks.Amounts([11, 0, 0, 4], written=0b1101)


def test_a_period_may_begin_and_end_outside_the_block():
    subtotals = [new_amounts({0: 1, 1: 2, 2: 4, 31: 8})]
    assert blocks.total({BLOCK: subtotals}, range(FIRST + 1, FIRST + 3)) == 6
    assert blocks.total({BLOCK: subtotals}, range(FIRST - 1, FIRST + 99)) == 15


def test_an_array_widens_as_its_amounts_grow():
    for sign in (1, -1):
        amounts = new_amounts({0: 7})
        expected = 0
        for size in (1, 2, 4, 8):
            amount = sign * 256**size // 4
            amounts = blocks.add(amounts, FIRST + 1, amount)
            expected += amount
            assert list(amounts.values) == [7, expected]
            assert amounts.values.itemsize == size


def test_adding_to_a_shared_block_leaves_it_unchanged():
    shared = blocks.single(FIRST + 1, 5)
    blocks.add(shared, FIRST + 1, 1)
    assert blocks.single(FIRST + 1, 5) is shared
    assert shared == new_amounts({1: 5})
