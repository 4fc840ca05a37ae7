"""Signals that arrive at an unlucky moment. test_stops.py covers each phase of a bulk command."""

import signal
import subprocess
import sys

import pytest
from counter_client.cli import output
from counter_client.cli.terminal import ProgressLine
from scripted_node import COUNTED

# Runs the command, and sends it a signal on entering the function with the given qualified name.
SCRIPT = """
import signal, sys
from counter_client.__main__ import main

function, number = sys.argv.pop(1), int(sys.argv.pop(1))

def send_signal(frame, event, argument):
    if frame.f_code.co_qualname == function:
        sys.setprofile(None)
        print("signal sent", flush=True)
        signal.raise_signal(number)

sys.setprofile(send_signal)
main()
"""

# http.client calls this constructor just after it has sent a request. Its class has a finalizer.
CONSTRUCTOR = "SocketIO.__init__"
FINALIZER = "finalize.__call__"  # urllib3 closes its connections with weakref.finalize.

pytestmark = pytest.mark.usefixtures("run")  # It sets the variables that a subprocess needs.


def interrupt(function, number, *arguments, **options):
    command = [sys.executable, "-c", SCRIPT, function, str(number.value), *map(str, arguments)]
    result = subprocess.run(command, input="x,1\n", capture_output=True, text=True, **options)
    assert "signal sent" in result.stdout
    return result


def test_ctrl_c_in_a_constructor_prints_only_the_advice(scripted_node):
    node = scripted_node(COUNTED)
    result = interrupt(CONSTRUCTOR, signal.SIGINT, "incr", "x", "--servers", node)
    (advice,) = result.stderr.splitlines()
    assert result.returncode == 130
    assert "to retry safely, run the same command with --key" in advice


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_in_a_constructor_stops_an_import_with_one_line(number):
    result = interrupt(CONSTRUCTOR, number, "import")
    (advice,) = result.stderr.splitlines()
    assert result.returncode == 130
    assert advice.startswith("counter: nothing was imported; ")


def test_ctrl_c_that_is_lost_in_a_finalizer_is_reported_in_one_line(scripted_node):
    node = scripted_node(COUNTED)
    result = interrupt(FINALIZER, signal.SIGINT, "incr", "x", "--servers", node)
    (advice,) = result.stderr.splitlines()
    assert advice == "counter: missed an interrupt; if the command goes on, interrupt it again"
    assert result.returncode == 0
    assert "7" in result.stdout.splitlines()


def test_a_finalizer_can_warn_in_the_middle_of_another_warning(monkeypatch, capsys):
    line = ProgressLine("Importing", None, lambda: 0)
    monkeypatch.setattr(output, "progress_lines", [line])
    with line.hidden():  # as in the other warning
        output.warn("missed an interrupt")
    assert capsys.readouterr().err == "counter: missed an interrupt\n"


def test_a_background_job_ignores_ctrl_c(scripted_node):
    def ignore_ctrl_c():  # as a shell does for `counter incr x &` in a script
        signal.signal(signal.SIGINT, signal.SIG_IGN)

    arguments = "incr", "x", "--servers", scripted_node(COUNTED)
    result = interrupt(CONSTRUCTOR, signal.SIGINT, *arguments, preexec_fn=ignore_ctrl_c)
    assert (result.returncode, result.stdout, result.stderr) == (0, "signal sent\n7\n", "")
