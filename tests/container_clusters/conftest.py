"""Fixtures for real Docker, Kubernetes and Prometheus. Only .ci/deployments runs these tests.

The tests in a file share one cluster, and follow its life in order.
"""

import contextlib
import os
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.container_clusters.shell import OPERATOR, Shell, wait_until
from tests.container_clusters.traffic import Traffic
from tests.helpers import PROGRAM, Process, run_program

DOCKERFILE = (PROGRAM.parent / "deploy/Dockerfile").read_text()
BASE_IMAGE = re.search(r"^FROM (\S+)", DOCKERFILE, re.MULTILINE)[1]


def pytest_terminal_summary(terminalreporter):
    """Print the figures that the tests have recorded."""
    for report in terminalreporter.getreports(""):  # those of the setups and teardowns
        for _name, figures in report.user_properties:
            terminalreporter.line(f"{report.head_line}: {figures}")


@pytest.fixture(scope="module")
def logs():
    """A folder for the logs of the daemons, which outlasts the tests."""
    return Path(tempfile.mkdtemp(dir=os.environ["LOGS"]))


@pytest.fixture(scope="module")
def start_daemon(logs):
    """A function that starts a program in the background, until the last test in the file ends."""
    with contextlib.ExitStack() as stack:

        def start(*command, **options):
            log = stack.enter_context((logs / f"{command[0]}.log").open("w"))
            process = subprocess.Popen(command, stdout=log, stderr=log, **options)
            stack.callback(process.wait)
            stack.callback(process.kill)

        yield start


@pytest.fixture(scope="module")
def start_docker(start_daemon):
    """A function that starts Docker with some options, and gives it the base image."""

    def start(*options):
        start_daemon("dockerd", f"--group={OPERATOR}", *options)
        wait_until(lambda: subprocess.run(["docker", "info"], capture_output=True).returncode == 0)
        path = "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin"
        archive = f"{os.environ['TOOLS']}/base.tar"
        run_program("docker", "import", "--change", path, archive, BASE_IMAGE)

    return start


@pytest.fixture(scope="module")
def shell():
    """A shell in which the operator has created the nodes' secret and a token."""
    shell = Shell(Path("/var/lib/operator"))  # This vanishes with the test's namespaces.
    shell.create_secret_and_token()
    return shell


@pytest.fixture
def traffic(shell, urls, record_property):
    """Traffic that is flowing. The test's figures are printed at the end of the run."""
    with Traffic(urls, **shell.get_token_options()) as traffic:
        traffic.wait_until_well()
        yield traffic
    record_property("traffic", traffic.summarize())


@pytest.fixture
def read_backup(shell):
    """A function that returns a count from the backup that the operator has made."""

    def read(name):
        node = Process("--data", shell.folder / "backup.db")
        try:
            return node.client.count(name)
        finally:
            node.kill()

    return read
