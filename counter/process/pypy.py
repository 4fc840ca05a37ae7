"""Two functions that PyPy's `os` module lacks, taken from the C library. They need Linux."""

import ctypes
import os
from collections.abc import Iterable

MAX_CORES = 1024  # CPU_SETSIZE; see sched_setaffinity(2)
BITS_PER_WORD = 8 * ctypes.sizeof(ctypes.c_ulong)
CoreMask = ctypes.c_ulong * (MAX_CORES // BITS_PER_WORD)  # cpu_set_t, with one bit for each core

_libc = ctypes.CDLL(None, use_errno=True)


def sched_getaffinity(pid: int, /) -> set[int]:
    """Return the cores on which a thread may run. 0 is the calling thread. Raises OSError."""
    mask = CoreMask()
    _check(_libc.sched_getaffinity(pid, ctypes.sizeof(mask), mask))
    return {
        core
        for core in range(MAX_CORES)
        if mask[core // BITS_PER_WORD] & (1 << (core % BITS_PER_WORD))
    }


def sched_setaffinity(pid: int, cores: Iterable[int], /) -> None:
    """Let a thread run only on some cores. 0 is the calling thread. Raises OSError."""
    mask = CoreMask()
    for core in cores:
        mask[core // BITS_PER_WORD] |= 1 << (core % BITS_PER_WORD)
    _check(_libc.sched_setaffinity(pid, ctypes.sizeof(mask), mask))


def _check(result: int) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
