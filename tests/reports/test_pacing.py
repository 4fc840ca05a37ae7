"""Pacer: long loops pause only while other work is going on."""

import itertools
import time

import pytest

from counter.reports import pacing


@pytest.mark.parametrize(("step", "pauses"), [(0, 0), (1, 3)])
def test_a_loop_pauses_only_if_other_work_advances(monkeypatch, step, pauses):
    sleeps = []
    monkeypatch.setattr(time, "sleep", sleeps.append)
    monkeypatch.setattr(pacing, "WORK_S", -1)
    pacer = pacing.Pacer(itertools.count(step, step).__next__)
    assert list(pacer.pace("abc")) == ["a", "b", "c"]
    assert len(sleeps) == pauses
