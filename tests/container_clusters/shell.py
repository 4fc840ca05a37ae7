"""An operator's shell, in which the tests follow the guides."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from tests.docs.pages import GUIDES, ROOT, find_blocks
from tests.helpers import Process

OPERATOR = 1000  # an ordinary user, and that user's group
DATED_BACKUP = '"backup-$(date +%F-%H%M%S).db"'  # the file's name in the guide
DEADLINE_S = 240.0  # Only a failing test waits this long.


def wait_until(condition):
    """Poll `condition`, which may be costly, and return its first truthy result."""
    deadline = time.monotonic() + DEADLINE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        time.sleep(0.5)
    return result


def read_section(page, heading):
    """Return the shell blocks between a heading and the next one."""
    _, found, rest = page.read_text().partition(f"# {heading}\n")
    assert found, heading
    return find_blocks(rest.partition("\n#")[0], "sh")


def read_recipe(heading, replacements):
    """Return the commands under a heading of the guide, with a reader's own values put in."""
    script = "".join(read_section(GUIDES / "containers.md", heading))
    assert script, heading
    for old, new in {"registry.example": "localhost:5000", **(replacements or {})}.items():
        script = script.replace(old, new)
    return script


def read_patch_without_tokens():
    """Return the guide's lines for kustomization.yaml that let the pods run without tokens."""
    patch, variables = find_blocks((GUIDES / "containers.md").read_text(), "yaml")
    start, _, _ = patch.partition("env: ")
    return f"{start}env: {variables}"


CREATE_FILES, EXPORT_TOKEN = read_section(GUIDES / "containers.md", "Docker Compose and Kubernetes")
[CREATE_CERTIFICATES] = read_section(GUIDES / "containers.md", "Create a certificate")


def break_command(program, pattern):
    """Return shell code after which a program fails, even in scripts, if its arguments match."""
    body = f'[[ $* != {pattern} ]] && command {program} "$@"'
    return f"{program}() {{ {body}; }}; export -f {program}\n"


class Shell:
    """Runs commands as an ordinary user, in the folder deploy/ of a copy of the project."""

    def __init__(self, home: Path):
        self.project = home / "project"
        self.folder = self.project / "deploy"
        ignored = shutil.ignore_patterns(".git", ".nox", ".venv*", ".*cache", "__pycache__")
        shutil.copytree(ROOT, self.project, ignore=ignored)

        plugins = home / ".docker/cli-plugins"
        plugins.mkdir(parents=True)
        (plugins / "docker-compose").symlink_to(shutil.which("docker-compose"))
        subprocess.run(["chown", "-hR", f"{OPERATOR}:{OPERATOR}", home], check=True)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home)}

    def execute(self, script):
        """Run a script in an ordinary shell, which goes on after a command has failed."""
        return subprocess.run(
            ["bash", "-c", script],
            cwd=self.folder,
            env=self.environment,
            user=OPERATOR,
            group=OPERATOR,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * DEADLINE_S,
        )

    def run(self, script):
        """Run a script that must succeed, and return its output."""
        result = self.execute(f"set -euo pipefail\n{script}")
        assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
        return result.stdout

    def follow(self, heading, replacements=None, before=""):
        """Run the commands under a heading of the guide, which must all succeed."""
        return self.run(before + read_recipe(heading, replacements))

    def paste(self, heading, replacements=None, before=""):
        """Run the commands under a heading in an ordinary shell, and return how that ended."""
        return self.execute(before + read_recipe(heading, replacements))

    def create_certificates(self, names):
        """Create a CA and a certificate for some names, as the guide says."""
        self.run(CREATE_CERTIFICATES.replace("DNS:counter", names))

    def create_secret_and_token(self):
        """Follow the top of the guide, after which the shell has the token in COUNTER_TOKEN."""
        token = self.run(f"{CREATE_FILES}{EXPORT_TOKEN}printenv COUNTER_TOKEN")
        self.environment["COUNTER_TOKEN"] = token.strip()

    def get_token_options(self):
        """Return the arguments with which a request sends the token."""
        return {"headers": {"Authorization": f"Bearer {self.environment['COUNTER_TOKEN']}"}}

    def get_tls_options(self):
        """Return the arguments that a request needs once TLS is switched on."""
        return self.get_token_options() | {"verify": str(self.folder / "ca.crt")}

    def damaged_backup(self):
        """Cut the operator's backup short for the duration of a `with` block."""
        contents = (self.folder / "backup.db").read_bytes()
        return self._replace_backup(contents[: len(contents) // 2])

    def foreign_backup(self, option):
        """Swap in the file of a node with another option, for the duration of a `with` block."""
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "foreign.db")
            node = Process("--data", path, option)
            node.send_signal(signal.SIGTERM)
            assert node.wait() == 0
            return self._replace_backup(path.read_bytes())

    @contextlib.contextmanager
    def _replace_backup(self, replacement):
        backup = self.folder / "backup.db"
        contents = backup.read_bytes()
        backup.write_bytes(replacement)
        try:
            yield
        finally:
            backup.write_bytes(contents)

    def check_out_new_version(self):
        """Change the server, so that the next build makes another image."""
        self.run("echo '# a new version' >> ../counter_server.py")
