"""The image that deploy/Dockerfile builds, run with Podman.

Podman downloads the base image unless it has it. In CI, .ci/install-base-image provides a stand-in.
"""

import re
import subprocess
import uuid

import pytest

from tests.helpers import PROGRAM, require_program, run_program, wait_until
from tests.ports import find_free_port

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(900)]

IMAGE = "counter-server-test"


def podman_succeeds(*arguments):
    command = [require_program("podman"), *arguments]
    return subprocess.run(command, capture_output=True).returncode == 0


@pytest.fixture(scope="module")
def image():
    dockerfile = (PROGRAM.parent / "deploy/Dockerfile").read_text()
    base_image = re.search(r"^FROM (\S+)", dockerfile, re.MULTILINE)[1]
    has_base_image = podman_succeeds("image", "exists", base_image)
    if not has_base_image and not podman_succeeds("pull", base_image):
        pytest.skip(f"requires a Podman that has or can download {base_image}")

    # Only Docker's format has a HEALTHCHECK.
    options = ["--format=docker", "--layers=false", "--file=deploy/Dockerfile", f"--tag={IMAGE}"]
    run_program("podman", "build", *options, ".", cwd=PROGRAM.parent)
    yield IMAGE
    run_program("podman", "rmi", "--force", IMAGE)


@pytest.fixture
def name():
    """A name for a container and its volume, both of which are removed afterwards."""
    name = f"counter-{uuid.uuid4().hex}"
    yield name
    run_program("podman", "rm", "--force", "--ignore", "--time=0", name)
    run_program("podman", "volume", "rm", "--force", name)


def test_a_container_is_healthy_and_its_volume_keeps_the_counts(image, name, start_process):
    run = ["podman", "run", "--rm", f"--name={name}", "--network=host", "--read-only"]
    run += ["--cap-drop=all", f"--volume={name}:/data", image]
    # The health check reads the port from the command line, so it cannot be 0.
    options = ["--port", find_free_port(), "--data", "/data/counter.db"]

    first = start_process(*options, program=run)
    wait_until(lambda: first.client.get("/readyz").ok)
    assert first.client.post("/increment").json()["count"] == 1
    assert first.client.get("/", headers={"Accept": "text/html"}).ok
    servers = f"--servers={first.client.address}"
    assert run_program("podman", "exec", name, "counter", "get", "default", servers) == "1\n"
    run_program("podman", "healthcheck", "run", name)

    run_program("podman", "stop", "--time=60", name)
    assert first.wait() == 0

    second = start_process(*options, program=run)
    assert second.client.count() == 1
