"""What a node needs only on PyPy: a repair of TLS errors, and two functions that `os` lacks."""

import contextlib
import ctypes
import importlib
import os
from collections.abc import Iterable
from functools import cache
from typing import Any

MAX_CORES = 1024  # CPU_SETSIZE; see sched_setaffinity(2)
BITS_PER_WORD = 8 * ctypes.sizeof(ctypes.c_ulong)
CoreMask = ctypes.c_ulong * (MAX_CORES // BITS_PER_WORD)  # cpu_set_t, with one bit for each core


def repair_tls_errors() -> None:
    """Make a reset TLS connection raise an OSError, as it does on CPython.

    OpenSSL 3.5 has no text for that error. PyPy 7.3.19 decodes the null pointer anyway, and so
    raises a RuntimeError, which neither this server nor urllib3 takes for a disconnect.
    """
    with contextlib.suppress(ImportError, AttributeError):  # Other versions may lack this function.
        module: Any = importlib.import_module("_cffi_ssl._stdssl.error")
        decode = module._str_from_buf
        module._str_from_buf = lambda pointer: decode(pointer) if pointer else ""


# These functions are taken from the C library, and need Linux.


def sched_getaffinity(pid: int, /) -> set[int]:
    """Return the cores on which a thread may run. 0 is the calling thread. Raises OSError."""
    mask = CoreMask()
    _check(_libc().sched_getaffinity(pid, ctypes.sizeof(mask), mask))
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
    _check(_libc().sched_setaffinity(pid, ctypes.sizeof(mask), mask))


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
