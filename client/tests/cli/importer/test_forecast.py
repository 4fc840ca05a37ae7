"""What `counter import` does about a file for which the nodes have no room."""

import re

import pytest
from counter_client.testing import run_node
from import_options import add
from log_lines import day

TOTALS = [f"lifetime/{number},1" for number in range(2500)]
HISTORY = [f"views/{page}@1d,{day(age)},1" for page in range(10) for age in range(1, 301)]


@pytest.fixture
def small_node(run, monkeypatch):
    with run_node("--max-counters=2000") as url:
        monkeypatch.setenv("COUNTER_SERVERS", url)
        yield


@pytest.mark.parametrize("mode", [[], ["--set"]])
@pytest.mark.parametrize("lines, option", [(TOTALS, "--max-counters"), (HISTORY, "--max-windows")])
def test_a_file_that_cannot_fit_is_refused_with_a_sufficient_value(run, load, lines, option, mode):
    with run_node(f"{option}=2000") as url:
        for dry_run in (["--dry-run"], []):
            status, _, errors = load(*lines, options=[*mode, *dry_run, "--servers", url])
            assert (status, len(errors.splitlines())) == (1, 3)
        assert run("ls", "--servers", url).stdout == ""

    with run_node(option, re.search(f"{option} to ([0-9]+)", errors)[1]) as url:
        assert load(*lines, options=[*mode, "--servers", url]).status == 0


def test_idle_and_existing_counters_need_no_room(load, small_node):
    assert load(*(f"past/{number}@1d,{day(5)},1" for number in range(3000))).status == 0
    for key in ("monday", "monday", "tuesday"):
        assert load(*TOTALS[:1900], options=add(key)).status == 0


def test_skip_rejected_loads_what_fits_and_names_the_rest(run, load, small_node):
    options = [*add(), "--skip-rejected"]
    assert load(*TOTALS, options=options).status == 75
    status, _, errors = load(*TOTALS, options=options)
    assert (status, errors.count("--max-counters"), errors.count(": no room")) == (0, 1, 500)
    assert run("sum").stdout == "2000\n"


def test_a_dry_run_tells_how_many_counters_are_new(run, load):
    run("incr", "forecast/known")
    lines = ["forecast/known,1", *(f"forecast/new@1d,{day(age)},1" for age in (1, 2))]
    errors = load(*lines, options=["--set", "--dry-run"]).stderr
    assert errors == "counter: new counters: 1, such as forecast/new@1d\n"
