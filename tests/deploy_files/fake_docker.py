"""A stand-in for `docker compose`, which runs the service of each container as a local process.

It reads compose.json, a Compose model whose nodes have local ports. Each container is a folder with
its environment and a copy of the mounted files, since a real one also keeps both until recreated.
"""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path


def read_model():
    return json.loads(Path("compose.json").read_text())


class Container:
    """A service's container, or with `name`, another container of that service."""

    def __init__(self, service, name=None):
        self.service = service
        self.folder = Path("containers", name or service).absolute()
        self.volume = Path("volumes", service).absolute()
        for folder in self.folder, self.volume:
            folder.mkdir(parents=True, exist_ok=True)

    @property
    def environment(self):
        return json.loads((self.folder / "environment").read_text())

    def create(self, **overrides):
        model = read_model()
        for name, secret in model["secrets"].items():
            shutil.copy(secret["file"], self.folder / name)

        environment = {"PATH": os.environ["PATH"]}
        for variable, value in model["services"][self.service]["environment"].items():
            value = value.replace("/data/", f"{self.volume}/")
            environment[variable] = value.replace("/run/secrets/", f"{self.folder}/")
        (self.folder / "environment").write_text(json.dumps(environment | overrides))

    def start(self):
        """Start the node, which holds a lock on its log until it exits."""
        with (self.folder / "log").open("a") as log:
            fcntl.flock(log, fcntl.LOCK_EX)
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            node = subprocess.Popen(["counter-server"], env=self.environment, **streams)
        (self.folder / "pid").write_text(str(node.pid))

    def is_running(self):
        with (self.folder / "log").open("a") as log:
            try:
                fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def stop(self, number):
        """Send the node a signal, and wait until it has exited."""
        if self.is_running():
            os.kill(int((self.folder / "pid").read_text()), number)
        with (self.folder / "log").open("a") as log:
            fcntl.flock(log, fcntl.LOCK_EX)

    def execute(self, command):
        return subprocess.run(command, env=self.environment).returncode


def main(arguments):
    with Path("calls").open("a") as calls:
        print(json.dumps(arguments), file=calls)

    match arguments[1:]:
        case ["config", "--services"]:
            print(*read_model()["services"], sep="\n")
        case ["up", "--detach", "--no-deps", "--force-recreate", service]:
            container = Container(service)
            container.stop(signal.SIGTERM)
            container.create()
            container.start()
        case ["kill", service]:
            Container(service).stop(signal.SIGKILL)
        case ["exec", "-T", service, *command]:
            container = Container(service)
            if "--wait" in command:  # A test of a node that never joins must not wait for minutes.
                command[-1] = os.environ.get("CHECK_WAIT_S", "60")
            return container.execute(command) if container.is_running() else f"{service} is down"
        case ["run", "--rm", "--no-deps", "-T", "--entrypoint", program, service, *rest]:
            container = Container(service, name="throwaway")
            container.create(COUNTER_PORT=read_model()["x-spare-port"])
            return container.execute([program, *rest])
        case _:
            return f"the stand-in does not know this command: {arguments}"
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
