"""Fixtures for the tests of `counter import` and `counter diff`."""

import pytest


@pytest.fixture
def load(run, tmp_path):
    """A function that imports the given lines."""

    def load(*lines, options=()):
        (tmp_path / "counts.csv").write_text("".join(f"{line}\n" for line in lines))
        return run("import", tmp_path / "counts.csv", *options)

    return load


@pytest.fixture
def diff(run, tmp_path):
    """A function that compares two files, given their lines."""

    def diff(before, after, *options):
        for name, lines in [("before.csv", before), ("after.csv", after)]:
            (tmp_path / name).write_text("".join(f"{line}\n" for line in lines), "utf-8")
        return run("diff", tmp_path / "before.csv", tmp_path / "after.csv", *options)

    return diff
