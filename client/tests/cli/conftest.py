"""A fixture for the tests of `counter import`."""

import pytest


@pytest.fixture
def load(run, tmp_path):
    """A function that imports the given lines."""

    def load(*lines, options=()):
        (tmp_path / "counts.csv").write_text("".join(f"{line}\n" for line in lines))
        return run("import", tmp_path / "counts.csv", *options)

    return load
