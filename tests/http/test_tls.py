"""TLS for clients and peers."""

import shutil
import signal
import socket
import ssl
import struct

import pytest
import requests

from counter.cluster.protocol import HEARTBEAT
from counter.cluster.sessions import new_plain_session
from counter.cluster.signing import Signer
from counter.cluster.transport import post
from counter.commands import check
from counter.config import Config
from counter.errors import PeerRefused
from tests.certificates import make_authority, make_certificate, openssl
from tests.cluster.fakes import new_message
from tests.helpers import DEADLINE_S, connect, wait_until


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Return a directory with a CA and the certificates "node" and "new"."""
    folder = tmp_path_factory.mktemp("certificates")
    make_authority(folder)
    make_certificate(folder, "node")
    make_certificate(folder, "new")
    return folder


@pytest.fixture
def tls_options(folder, tmp_path):
    """Return the options of a node with its own copy of a certificate."""
    for name in ("node.crt", "node.key", "ca.crt"):
        shutil.copy(folder / name, tmp_path)
    return {
        "tls_cert": str(tmp_path / "node.crt"),
        "tls_key": str(tmp_path / "node.key"),
        "tls_ca": str(tmp_path / "ca.crt"),
    }


def test_nodes_with_a_common_ca_form_a_cluster(start_node, tls_options):
    node = start_node(**tls_options)
    peer = start_node(peers=(node.address,), **tls_options)
    assert peer.post("/increment?acks=2").json()["acks"] == 2
    assert node.count() == 1


def test_peer_with_a_certificate_from_another_ca_is_not_trusted(start_node, tls_options, tmp_path):
    (other := tmp_path / "other").mkdir()
    make_authority(other)
    node = start_node(**tls_options)
    wary = start_node(peers=(node.address,), **tls_options | {"tls_ca": str(other / "ca.crt")})
    wary.verify = tls_options["tls_ca"]
    wait_until(lambda: "CERTIFICATE_VERIFY_FAILED" in wary.get("/readyz").text)
    assert not node.list_active_peers()


def test_without_tls_ca_only_public_authorities_are_trusted(start_node, tls_options):
    node = start_node(**tls_options)
    config = Config(**tls_options | {"tls_ca": None})
    options = {"config": config, "signer": Signer(config)}
    with new_plain_session(config) as session, pytest.raises(PeerRefused, match="VERIFY_FAILED"):
        post(session, node.address, HEARTBEAT, new_message(), DEADLINE_S, **options)


def test_without_tls_ca_a_certificate_must_name_the_peer(start_node, folder):
    """Anyone can get a certificate from a public authority, for which ca.crt stands here."""
    make_certificate(folder, "other", hosts="DNS:other.example")
    node = start_node(tls_cert=str(folder / "other.crt"), tls_key=str(folder / "other.key"))
    with new_plain_session(node.app.config) as session:
        session.trust_env = False
        with pytest.raises(requests.exceptions.SSLError, match="match"):
            session.get(node.url, verify=str(folder / "ca.crt"), timeout=DEADLINE_S)


def test_streams_work_over_tls(start_node, tls_options):
    node = start_node(**tls_options)
    with node.get("/watch", stream=True) as watch:
        node.post("/increment?amount=7")
        assert any(b'"count": 7' in line for line in watch.iter_lines())


def test_https_at_a_plain_port_gets_a_helpful_error(node):
    with connect(node) as client:
        client.sendall(b"\x16\x03\x01")  # the beginning of a TLS handshake
        assert b"speaks HTTP, not HTTPS" in client.recv(9999)


def test_plain_http_at_a_tls_port_changes_nothing(start_node, tls_options):
    node = start_node(**tls_options)
    with pytest.raises(requests.ConnectionError):
        requests.post(f"http://{node.address}/increment", proxies={"http": ""})
    assert node.count() == 0


def to_arguments(options):
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


def test_a_reset_connection_prints_no_traceback(start_process, tls_options):
    process = start_process(*to_arguments(tls_options), scheme="https")
    context = ssl.create_default_context(cafile=tls_options["tls_ca"])
    reset_on_close = struct.pack("ii", 1, 0)

    # The reset has to arrive before the node has finished writing, which it does most of the time.
    for _ in range(10):
        with context.wrap_socket(connect(process.client), server_hostname="localhost") as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, reset_on_close)
            client.sendall(b"GET /count HTTP/1.1\r\nHost: localhost\r\n\r\n")

    process.send_signal(signal.SIGTERM)
    assert process.wait() == 0
    assert "Traceback" not in process.log


def test_sighup_loads_a_new_certificate(start_process, tls_options, folder):
    """The old certificate stays in use while the new one does not match the key."""
    process = start_process(*to_arguments(tls_options), scheme="https")

    def read_common_name():
        with connect(process.client) as client:
            context = ssl.create_default_context(cafile=tls_options["tls_ca"])
            with context.wrap_socket(client, server_hostname="localhost") as tls_client:
                (attributes,) = tls_client.getpeercert()["subject"]
        return dict(attributes)["commonName"]

    def read_peers():
        return process.client.get("/peers", verify=tls_options["tls_ca"]).text

    shutil.copy(folder / "new.crt", tls_options["tls_cert"])
    process.send_signal(signal.SIGHUP)
    process.read_log_until("cannot reload")
    assert read_common_name() == "node"
    wait_until(lambda: "could not reload --tls-cert" in read_peers())
    shutil.copy(folder / "new.key", tls_options["tls_key"])
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: read_common_name() == "new")
    wait_until(lambda: "could not reload" not in read_peers())


def test_check_accepts_an_expired_certificate(start_node, folder, capsys):
    """An expired certificate must not make an orchestrator restart the node."""
    if "LibreSSL" in openssl(folder, "version"):
        pytest.skip("LibreSSL cannot issue a certificate that has expired")
    make_certificate(folder, "expired", valid_days=0)
    ca_path = str(folder / "ca.crt")
    options = {"tls_cert": str(folder / "expired.crt"), "tls_key": str(folder / "expired.key")}
    node = start_node(**options)

    def has_expired():
        try:
            node.get("/healthz", verify=ca_path, headers={"Connection": "close"})
        except requests.exceptions.SSLError as error:
            return "certificate has expired" in str(error)
        return False

    wait_until(has_expired)
    assert check([f"--port={node.server.server_port}", "--wait=60", *to_arguments(options)]) == 0
    assert '"status": "ready"' in capsys.readouterr().out
