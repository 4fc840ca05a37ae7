"""The map in tests/README.md is complete and true."""

import re

from tests.docs.pages import ROOT, read

MAP = read("tests/README.md")
TESTS = [*ROOT.glob("tests/**/test_*.py"), *ROOT.glob("client/tests/**/test_*.py")]
PATHS_IN_MAP = set(re.findall(r"`((?:counter|client|tests)/[\w/.]+)`", MAP))
# These two run the tests of other modules against a broken server, or check their mutations.
MAY_IMPORT_TESTS = {"test_mutations.py", "test_mutation_targets.py"}


def test_every_package_of_the_server_and_of_its_tests_is_on_the_map():
    files = [*ROOT.glob("counter/*/__init__.py"), *ROOT.glob("tests/*/__init__.py")]
    assert {file.parent.relative_to(ROOT).as_posix() for file in files} <= PATHS_IN_MAP


def test_every_path_on_the_map_exists():
    assert [path for path in PATHS_IN_MAP if not (ROOT / path).exists()] == []


def test_no_test_module_imports_another():
    imports_test = re.compile(r"^ *(from|import) [\w. ]*\btest_", re.MULTILINE)
    importers = {path.name for path in TESTS if imports_test.search(path.read_text())}
    assert importers <= MAY_IMPORT_TESTS


def test_every_guarantee_cites_an_existing_test():
    source = "".join(path.read_text() for path in TESTS)
    existing = set(re.findall(r"def (test_\w+)", source))
    table = MAP.partition("\n## Guarantees\n")[2]
    # Each guarantee starts a paragraph in bold, with the number of its row in the table.
    _introduction, *guarantees = read("docs/guarantees.md").split("\n\n**")
    assert guarantees
    rows = re.findall(r"^\| (\d+)\. (.*)", table, re.MULTILINE)
    assert [number for number, _ in rows] == [item.partition(".")[0] for item in guarantees]
    for _, row in rows:
        cited = set(re.findall(r"`(test_\w+)`", row))
        assert cited, f"no test is cited for: {row}"
        assert cited <= existing
