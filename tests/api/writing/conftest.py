"""Fixtures for writes whose callers disconnect."""

import ssl
import threading
from types import SimpleNamespace

import pytest

from tests.certificates import make_authority, make_certificate
from tests.helpers import DEADLINE_S, connect


@pytest.fixture(params=["http", "https"])
def node_and_caller(request, start_node, tmp_path):
    """A node, and a socket that is connected to it."""
    options = {}
    if request.param == "https":
        make_authority(tmp_path)
        make_certificate(tmp_path, "node")
        files = {"tls_cert": "node.crt", "tls_key": "node.key", "tls_ca": "ca.crt"}
        options = {option: str(tmp_path / name) for option, name in files.items()}
    node = start_node(**options)
    caller = connect(node)
    if options:
        context = ssl.create_default_context(cafile=options["tls_ca"])
        caller = context.wrap_socket(caller, server_hostname="localhost")
    with caller:
        yield node, caller


@pytest.fixture
def stall(monkeypatch):
    """Make nodes stall just before they apply a write, until `stall.may_end` is set."""
    stall = SimpleNamespace(has_begun=threading.Event(), may_end=threading.Event())

    def admit_slowly(node, write, concern):
        stall.has_begun.set()
        assert stall.may_end.wait(DEADLINE_S)

    monkeypatch.setattr("counter.api.writing.preconditions.admit", admit_slowly)
    return stall
