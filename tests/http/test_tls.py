"""TLS for clients and peers."""

import os
import shutil
import ssl

import pytest
import requests

from counter.cli.check import run_check
from counter.config import Config
from counter.security.credentials import Certificates
from tests.certificates import make_authority, make_certificate, openssl
from tests.helpers import connect, wait_until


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


def test_internal_endpoints_require_a_certificate(start_node, tls_options):
    node = start_node(**tls_options)
    assert node.post("/internal/push").status_code == 403
    node.cert = (tls_options["tls_cert"], tls_options["tls_key"])
    assert node.post("/internal/push").status_code == 401  # The request is still unsigned.


def test_clients_can_be_required_to_have_a_certificate(start_node, tls_options):
    node = start_node(tls_client_auth="required", **tls_options)
    with pytest.raises(requests.ConnectionError):
        node.get("/count")
    node.cert = (tls_options["tls_cert"], tls_options["tls_key"])
    assert node.get("/count").ok


def test_wrong_scheme_gets_a_helpful_error(start_node, tls_options):
    with connect(start_node(**tls_options)) as client:
        client.sendall(b"GET /count HTTP/1.1\r\n\r\n")
        assert b"use https://" in client.recv(9999)
    with connect(start_node()) as client:
        client.sendall(b"\x16\x03\x01")  # the beginning of a TLS handshake
        assert b"use http://" in client.recv(9999)


def test_key_that_other_users_can_read_is_rejected(start_node, tls_options):
    os.chmod(tls_options["tls_key"], 0o644)
    with pytest.raises(ValueError, match="accessible to other users"):
        start_node(**tls_options)


def test_new_certificates_are_used_without_a_restart(start_node, tls_options, folder):
    """The old certificate stays in use while the new one does not match the key."""
    node = start_node(**tls_options)

    def read_common_name():
        with connect(node) as client:
            context = ssl.create_default_context(cafile=tls_options["tls_ca"])
            with context.wrap_socket(client, server_hostname="localhost") as tls_client:
                (attributes,) = tls_client.getpeercert()["subject"]
        return dict(attributes)["commonName"]

    shutil.copy(folder / "new.crt", tls_options["tls_cert"])
    node.internals.credentials.reload()
    assert read_common_name() == "node"
    shutil.copy(folder / "new.key", tls_options["tls_key"])
    wait_until(lambda: read_common_name() == "new")


def test_fixing_the_permissions_of_a_renewed_key_triggers_a_reload(tls_options):
    certificates = Certificates(Config(**tls_options))
    os.chmod(tls_options["tls_key"], 0o644)
    with pytest.raises(ValueError, match="chmod"):
        certificates.read()
    os.chmod(tls_options["tls_key"], 0o600)
    assert certificates.have_changed()


def run_check_with(node, options):
    """Run the `check` command with the options that the node was started with."""
    arguments = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
    run_check([f"--port={node.internals.server.port}", "--wait=5", *arguments])


def test_check_presents_a_certificate_and_accepts_an_unknown_ca(start_node, tls_options, capsys):
    options = {**tls_options, "tls_client_auth": "required"}
    run_check_with(start_node(**options), options)
    assert '"status": "ready"' in capsys.readouterr().out


@pytest.mark.parametrize("has_ca", [False, True])
def test_check_accepts_an_expired_certificate(start_node, folder, capsys, has_ca):
    """An expired certificate must not make an orchestrator restart the node."""
    if "LibreSSL" in openssl(folder, "version"):
        pytest.skip("LibreSSL cannot issue a certificate that has expired")
    make_certificate(folder, "expired", valid_days=0)
    ca_path = str(folder / "ca.crt")
    options = {"tls_cert": str(folder / "expired.crt"), "tls_key": str(folder / "expired.key")}
    if has_ca:
        options["tls_ca"] = ca_path
    node = start_node(**options)

    def has_expired():
        try:
            node.get("/healthz", verify=ca_path, headers={"Connection": "close"})
        except requests.exceptions.SSLError as error:
            return "certificate has expired" in str(error)
        return False

    wait_until(has_expired)
    run_check_with(node, options)
    assert '"status": "ready"' in capsys.readouterr().out
