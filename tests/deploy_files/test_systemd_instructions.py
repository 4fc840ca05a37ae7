"""The commands at the top of the systemd unit create its files, and replace none."""

import re
import subprocess

import pytest

from tests.helpers import PROGRAM, require_program

UNIT = PROGRAM.parent / "deploy/counter-server.service"


@pytest.mark.heavy
@pytest.mark.parametrize(("existing", "missing"), [("tokens", "secret"), ("secret", "tokens")])
def test_only_a_missing_file_is_created(existing, missing, tmp_path):
    """The guides to page views and security create these files before they link to the unit."""
    require_program("openssl")
    (tmp_path / existing).write_text("from a guide\n")
    commands = re.findall(r"^# +(.*openssl .*)", UNIT.read_text(), re.MULTILINE)
    subprocess.run(["sh", "-ec", "\n".join(commands)], cwd=tmp_path, check=True)

    assert (tmp_path / existing).read_text() == "from a guide\n"
    assert re.fullmatch(r"(write )?[0-9a-f]{48,}\n", (tmp_path / missing).read_text())
    assert (tmp_path / missing).stat().st_mode & 0o777 == 0o600
