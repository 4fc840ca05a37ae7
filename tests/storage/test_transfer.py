"""The commands `export` and `import`."""

import json
import os
from pathlib import Path

import pytest

from counter.crdt.store import CounterStore
from counter.storage.datafile import DataFileError
from counter.storage.transfer import export_file, run_transfer
from tests.helpers import NOW, list_values, load, save


@pytest.fixture
def data(tmp_path):
    return str(tmp_path / "data")


def import_text(data, text, *options, cluster="test"):
    """Write a text to a file, and import this into a data file."""
    path = Path(f"{data}.txt")
    path.write_text(text)
    run_transfer("import", [f"--data={data}", f"--cluster={cluster}", *options, str(path)])


def test_an_export_can_be_imported_any_number_of_times(data, tmp_path, capsys):
    counter = CounterStore()
    counter.increment_many({"a": 1, "blog/ü": 2}, NOW, "key")
    counter.reset("a", 5, NOW)
    save(data, counter)

    export_file(data, only_values=False)
    export = capsys.readouterr().out
    other = str(tmp_path / "other")
    for _ in range(2):
        import_text(other, export)
        assert list_values(load(other)) == {"a": 5, "blog/ü": 2}

    without_its_end = "".join(export.splitlines(keepends=True)[:-1])
    with pytest.raises(ValueError, match="cut short"):
        import_text(other, without_its_end)
    with pytest.raises(ValueError, match="--cluster"):
        import_text(tmp_path / "new", export, cluster="new")


@pytest.mark.parametrize(
    "text",
    [
        "name,count\na,1\nb,-2\n",
        'a,1\n"b",-2',
        '{"name": "a", "count": 1}\n{"name": "b", "count": -2}\n',
        '{"counts": {"a": 1, "b": -2}, "next": null}\n',
        '{"a": 1, "b": -2}\n',
    ],
)
def test_values_count_once_however_often_they_are_imported(data, text):
    import_text(data, text, "--values")
    with pytest.raises(DataFileError, match="--source"):
        import_text(data, text, "--values")
    assert list_values(load(data)) == {"a": 1, "b": -2}


def test_equal_values_of_two_sources_count_twice(data):
    for day in ("monday", "tuesday"):
        import_text(data, "signups,3\n", "--values", f"--source={day}")
    assert list_values(load(data)) == {"signups": 6}


def test_an_import_cancels_no_key_that_was_used_again(data):
    counter = CounterStore(key_window_s=1.0)
    for now in (NOW, NOW + 2):
        counter.increment_many({"a": 1}, now, "key")
    save(data, counter)
    import_text(data, "b,1\n", "--values")
    assert list_values(load(data)) == {"a": 2, "b": 1}


def test_a_dry_run_changes_nothing(data):
    import_text(data, "a,1\n", "--values", "--dry-run")
    assert not os.path.exists(data)
    with pytest.raises(ValueError, match="format None"):
        import_text(data, '{"format": null}', cluster="new")
    assert not os.path.exists(data)  # or it would belong to the cluster "new"


def test_all_wrong_lines_are_reported_at_once(data):
    lines = ["name;count", "a,1", "a,1", "b,1.5", "b,1,2", "@,1", '{"b": "1"}', "{"]
    lines += ['{"name": [], "count": 1}', '{"counts": {"c": 1}, "next": "d"}']
    with pytest.raises(ValueError) as error:
        import_text(data, "\n".join(lines), "--values")
    numbers = [line.partition(":")[0] for line in str(error.value).splitlines()]
    assert numbers == [f"line {number}" for number in (1, 3, 4, 5, 6, 7, 8, 9, 10)]
    assert list_values(load(data)) == {}


def test_a_value_may_be_larger_than_an_increment(data):
    values = {"a": 2**60, "b": -(2**60)}
    import_text(data, json.dumps(values), "--values")
    assert list_values(load(data)) == values
