"""Breaking the server on purpose, to check that an oracle notices."""

import inspect
import sys
import textwrap


def mutate(monkeypatch, function, old, new):
    """Replace a piece of the source of a method or a function, until the test ends."""
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1
    defined = {}
    exec(source.replace(old, new), function.__globals__, defined)
    class_name, _, name = function.__qualname__.rpartition(".")
    module = sys.modules[function.__module__]
    monkeypatch.setattr(getattr(module, class_name) if class_name else module, name, defined[name])
