"""The table of coverage that the README's test command prints."""

import coverage

from tests.coverage_summary import format_summary


def test_files_are_added_up_by_package(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    package = tmp_path / "counter/api"
    package.mkdir(parents=True)
    executed_lines = {package / "reads.py": [1, 2], package / "writes.py": [1]}
    for file in executed_lines:
        file.write_text("a = 1\nb = 2\n")
    data = coverage.CoverageData()
    data.add_lines({str(file): lines for file, lines in executed_lines.items()})
    data.write()

    rows = [line.split() for line in format_summary(tmp_path)]
    assert rows == [["counter/api", "75%"], ["TOTAL", "75%"]]


def test_an_interrupted_run_that_has_saved_nothing_gets_no_table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert format_summary(tmp_path) == []
