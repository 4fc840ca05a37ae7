"""The mutations still find their code. The tests that apply them are heavy, and rarely run."""

import inspect
import textwrap

import pytest

from tests.crdt.test_convergence import MUTATIONS
from tests.scenarios.test_mutations import CAUGHT_BY_SCENARIOS, CAUGHT_BY_SCHEDULES

CAUGHT = CAUGHT_BY_SCHEDULES | CAUGHT_BY_SCENARIOS
TARGETS = MUTATIONS | {name: mutation for name, (mutation, _) in CAUGHT.items()}


@pytest.mark.parametrize("name", TARGETS)
def test_the_text_to_replace_occurs_once(name):
    function, old, _ = TARGETS[name]
    assert textwrap.dedent(inspect.getsource(function)).count(old) == 1
