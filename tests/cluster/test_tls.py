"""Which certificates a node accepts from its peers, and what checking them costs."""

import shutil
import ssl
from unittest.mock import Mock

import pytest

from counter.cluster import tls
from counter.cluster.protocol import HEARTBEAT
from counter.cluster.sessions import new_plain_session
from counter.cluster.signing import Signer
from counter.cluster.transport import post
from counter.config import Config
from counter.errors import PeerRefused
from tests.certificates import CURVE, make_authority, make_certificate, openssl
from tests.cluster.fakes import new_message
from tests.helpers import DEADLINE_S, wait_until


@pytest.fixture
def ours(tmp_path):
    """A folder with node.crt, from a CA that lacks keyUsage, as a plain `openssl req` makes it."""
    folder = tmp_path / "ours"
    folder.mkdir()
    (folder / "ca.cnf").write_text(
        "[req]\ndistinguished_name=name\nx509_extensions=ca\n[name]\n"
        "[ca]\nsubjectKeyIdentifier=hash\nbasicConstraints=critical,CA:true\n"
    )
    options = ["-config", "ca.cnf", "-subj", "/CN=plain", "-keyout", "ca.key", "-out", "ca.crt"]
    openssl(folder, "req", "-x509", "-newkey", "ec", *CURVE, "-nodes", *options)
    make_certificate(folder, "node")
    return folder


@pytest.fixture
def theirs(tmp_path):
    """A folder with another CA."""
    folder = tmp_path / "theirs"
    folder.mkdir()
    make_authority(folder)
    return folder


@pytest.fixture
def connect_to_peer(start_node, ours):
    """A function that starts a node with node.crt from a folder, and returns a way to call it."""
    config = Config(tls_cert=str(ours / "node.crt"), tls_ca=str(ours / "ca.crt"))
    options = {"config": config, "signer": Signer(config)}

    with new_plain_session(config) as session:

        def connect(folder):
            peer = start_node(tls_cert=str(folder / "node.crt"), tls_key=str(folder / "node.key"))
            message = new_message()
            return lambda: post(session, peer.address, HEARTBEAT, message, DEADLINE_S, **options)

        yield connect


def test_a_ca_without_key_usage_is_trusted(connect_to_peer, ours):
    send_heartbeat = connect_to_peer(ours)
    assert send_heartbeat().sender.id


def test_a_certificate_from_another_ca_is_refused(connect_to_peer, theirs):
    make_certificate(theirs, "node")
    send_heartbeat = connect_to_peer(theirs)
    with pytest.raises(PeerRefused, match="unable to get local issuer"):
        send_heartbeat()


def test_an_expired_certificate_is_refused(connect_to_peer, ours):
    if "LibreSSL" in openssl(ours, "version"):
        pytest.skip("LibreSSL cannot issue a certificate that has expired")
    make_certificate(ours, "node", valid_days=0)
    send_heartbeat = connect_to_peer(ours)

    with pytest.raises(PeerRefused, match="certificate has expired"):
        wait_until(lambda: not send_heartbeat())  # It is valid during the second of its creation.


def test_a_certificate_that_a_node_has_issued_is_refused(connect_to_peer, ours, theirs):
    shutil.copy(ours / "node.crt", theirs / "ca.crt")
    shutil.copy(ours / "node.key", theirs / "ca.key")
    make_certificate(theirs, "leaf")
    chain = (theirs / "leaf.crt").read_text() + (ours / "node.crt").read_text()
    (theirs / "node.crt").write_text(chain)
    (theirs / "leaf.key").rename(theirs / "node.key")

    send_heartbeat = connect_to_peer(theirs)
    with pytest.raises(PeerRefused, match="invalid CA"):
        send_heartbeat()


def test_a_ca_is_trusted_exactly_while_it_is_in_the_file(connect_to_peer, ours, theirs):
    make_certificate(theirs, "node")
    send_heartbeat = connect_to_peer(theirs)
    ca_file = ours / "ca.crt"
    our_ca = ca_file.read_text()

    ca_file.write_text(our_ca + (theirs / "ca.crt").read_text())
    assert send_heartbeat().sender.id

    ca_file.write_text(our_ca)
    with pytest.raises(PeerRefused, match="unable to get local issuer"):
        send_heartbeat()


def test_failed_connections_share_one_context(connect_to_peer, theirs, monkeypatch):
    make_certificate(theirs, "node")
    send_heartbeat = connect_to_peer(theirs)
    load = Mock(wraps=ssl.SSLContext.load_verify_locations)
    monkeypatch.setattr(ssl.SSLContext, "load_verify_locations", lambda *args: load(*args))

    for _ in range(3):
        with pytest.raises(PeerRefused):
            send_heartbeat()
    assert load.call_count == 1


def test_only_strictness_is_relaxed_and_only_for_an_own_ca(ours):
    public = tls._load_context(str(ours / "ca.crt"), (), is_own_ca=False)
    own = tls._load_context(str(ours / "ca.crt"), (), is_own_ca=True)
    assert public.verify_flags ^ own.verify_flags == ssl.VERIFY_X509_STRICT
