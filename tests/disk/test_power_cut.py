"""A write that was confirmed as durable survives a power cut.

Killing a node proves less, because the system still writes out what the node has left in its cache.
Here the data file is on a file system of its own, which is shut down without writing anything more.
"""

import contextlib
import os
import shutil
import struct
import subprocess
import sys

import pytest

from tests.helpers import PROGRAM, run_program

pytestmark = pytest.mark.heavy

# From linux/ext4.h
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


@pytest.fixture
def disk(tmp_path):
    """The image of an empty ext4 file system."""
    image = tmp_path / "disk.img"
    run_program("mkfs.ext4", "-q", image, "32M")
    return image


@contextlib.contextmanager
def mounted(image):
    # A container that another test has started may still hold the previous mount. Given the same
    # file again, Linux would reuse that file system, although it has been shut down.
    copy = image.with_suffix(".copy")
    shutil.copy(image, copy)
    copy.replace(image)

    folder = image.with_name("mounted")
    folder.mkdir(exist_ok=True)
    result = subprocess.run(["mount", "-o", "loop", image, folder], capture_output=True, text=True)
    if result.returncode != 0:
        pytest.skip(f"requires root and a loop device: {result.stderr}")
    try:
        yield folder
    finally:
        run_program("umount", "--lazy", folder)


def cut_power(folder):
    import fcntl  # Windows lacks it, and must still be able to collect this file.

    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    finally:
        os.close(descriptor)


def test_durable_writes_survive_power_cuts(disk, start_process):
    for confirmed in 0, 10, 20, 30:
        with mounted(disk) as folder:
            node = start_process("--data", folder / "counts.db")
            assert node.client.count() == confirmed
            for _ in range(10):
                assert node.client.post("/increment?durable=true&timeout=60").json()["durable"]
            cut_power(folder)
            node.kill()

    with mounted(disk) as folder:
        assert start_process("--data", folder / "counts.db").client.count() == 40


def test_a_backup_survives_a_power_cut(disk, tmp_path, start_process):
    data = tmp_path / "counts.db"
    node = start_process("--data", data)
    assert node.client.post("/increment?durable=true&timeout=60").json()["durable"]

    with mounted(disk) as folder:
        run_program(sys.executable, PROGRAM, "backup", folder / "backup.db", "--data", data)
        cut_power(folder)

    with mounted(disk) as folder:
        assert start_process("--data", folder / "backup.db").client.count() == 1
