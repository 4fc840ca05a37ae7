"""A node starts however people run Python, and with the oldest libraries that it supports."""

import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.certificates import make_authority, make_certificate
from tests.helpers import PROGRAM, run_program, wait_until

pytestmark = pytest.mark.heavy

DEBIAN_12 = ("requests==2.28.1", "urllib3==1.26.12")


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """Make a copy of the project the working directory, and put uv on the PATH."""
    ignored = shutil.ignore_patterns(".*", "build", "dist", "*.egg-info", "__pycache__")
    monkeypatch.chdir(shutil.copytree(PROGRAM.parent, tmp_path / "project", ignore=ignored))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


def test_uv_runs_the_script(checkout):
    assert "counter_server.py 3." in run_program("uv", "run", "counter_server.py", "--version")


def read_advice(*command):
    """Return the command that a node without its dependencies recommends."""
    _, advice = subprocess.run(command, capture_output=True, text=True).stderr.split("run: ")
    return advice.split()


def test_advice_in_a_virtual_environment_works(checkout):
    run_program(sys.executable, "-m", "venv", ".venv")
    command = [".venv/bin/python", "counter_server.py", "--version"]
    run_program(*read_advice(*command))
    run_program(*command)


def test_advice_in_an_environment_of_uv_works(checkout):
    run_program("uv", "venv")
    run_program(*read_advice(".venv/bin/python", "counter_server.py"), "--version")


@pytest.mark.parametrize("project", [".", "./client"])
def test_packages_include_the_license_but_no_tests(checkout, project):
    run_program("uv", "build", "--no-build-isolation", "--python", sys.executable, project)
    (sdist_path,) = Path(project).glob("dist/*.tar.gz")
    (wheel_path,) = Path(project).glob("dist/*.whl")  # built from the sdist
    with tarfile.open(sdist_path) as sdist, zipfile.ZipFile(wheel_path) as wheel:
        for names in (sdist.getnames(), wheel.namelist()):
            assert any(name.endswith("/LICENSE") for name in names)
            assert not any("tests" in name.split("/") for name in names)
    assert Path(project, "LICENSE").read_text() == Path("LICENSE").read_text()


@pytest.mark.parametrize("project", [".", "./client"])
def test_packages_build_without_deprecation_warnings(checkout, project):
    output = run_program(sys.executable, "-m", "pip", "wheel", "-v", "--no-deps", project)
    assert "deprecat" not in output.lower()


@pytest.fixture(scope="module", params=["current", "Debian 12"])
def program(request, tmp_path_factory):
    """The command that runs a node with certain versions of requests and urllib3."""
    if request.param == "current":
        return (sys.executable, PROGRAM)
    folder = tmp_path_factory.mktemp("libraries")
    run_program(sys.executable, "-m", "pip", "install", "--target", folder, *DEBIAN_12)
    return ("env", f"PYTHONPATH={folder}", sys.executable, PROGRAM)


@pytest.fixture
def start_with_tls(program, start_process, tmp_path):
    """A function that starts a node whose certificate is for the given hosts."""
    make_authority(tmp_path)

    def start(name, hosts, *arguments):
        make_certificate(tmp_path, name, hosts=hosts)
        files = {"cert": f"{name}.crt", "key": f"{name}.key", "ca": "ca.crt"}
        options = [f"--tls-{option}={tmp_path / file}" for option, file in files.items()]
        process = start_process(*options, *arguments, scheme="https", program=program)
        process.client.verify = str(tmp_path / "ca.crt")
        return process

    return start


def test_peers_connect_by_ip_address_over_tls(start_with_tls):
    seed = start_with_tls("seed", "IP:127.0.0.1")
    peer = start_with_tls("peer", "IP:127.0.0.1", "--peers", seed.client.address)
    wait_until(lambda: peer.client.get("/readyz").ok)
    assert peer.client.post("/increment?acks=2&timeout=60").json()["acks"] == 2


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_certificate_for_another_host_is_rejected(start_with_tls, host):
    seed = start_with_tls("localhost", "DNS:other.example,IP:127.0.0.2")
    address = seed.client.address.replace("127.0.0.1", host)
    peer = start_with_tls("peer", "IP:127.0.0.1", "--peers", address)
    peer.read_log_until("doesn't match")
    assert peer.client.get("/readyz").status_code == 503
    assert not peer.client.list_active_peers()
