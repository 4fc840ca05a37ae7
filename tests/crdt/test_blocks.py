"""The amounts in a block of windows."""

from counter.crdt import blocks

BLOCK, FIRST = 641, 20512


def test_a_block_ends_with_the_last_window_that_was_written():
    amounts = blocks.add(blocks.add((), FIRST + 2, 5), FIRST, 17)
    assert amounts == (17, None, 5)
    assert list(blocks.written(BLOCK, amounts)) == [(FIRST, 17), (FIRST + 2, 5)]
    assert blocks.last_written(BLOCK, amounts) == FIRST + 2


def test_zero_differs_from_never_written():
    amounts = blocks.add(blocks.add((), FIRST + 1, 3), FIRST + 1, -3)
    assert [blocks.get(amounts, FIRST + offset) for offset in range(3)] == [None, 0, None]
    assert blocks.count_written(amounts) == 1
    assert (blocks.total(amounts), blocks.total((None,)), blocks.total(())) == (0, None, None)


def test_amounts_beyond_64_bits_are_exact():
    assert blocks.add((2**63,), FIRST, 2**63 + 1) == (2**64 + 1,)


def test_shards_add_up_window_by_window():
    assert blocks.add_up([(1, None, 2), (10,), (None, None, -2, 4)]) == (11, None, 0, 4)


def test_a_period_may_begin_and_end_outside_the_block():
    amounts = 1, 2, 3, 4
    assert amounts[blocks.part_within(range(FIRST + 1, FIRST + 3), BLOCK)] == (2, 3)
    assert amounts[blocks.part_within(range(FIRST - 1, FIRST + 99), BLOCK)] == amounts
