"""The documentation's examples work, and its tables and links are complete.

`curl` examples run against three in-process nodes that stand in for ports 8080 to 8082. Any
output shown must match the real response, apart from ids.
"""

import argparse
import dataclasses
import re
import shlex
import subprocess
import sys
import urllib.parse

import pytest

from counter.config import Config, parse_arguments
from counter.crdt.table import WriteId
from counter.errors import Reason
from counter.node import startup_checks
from counter.node.access import Tokens
from counter_server import ROUTES
from tests.docs.pages import GUIDES, ROOT, UUID, find_blocks, find_commands, read, unwrap
from tests.helpers import wait_until, write_private

DOCUMENTS = sorted({*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("[!.]*/README.md")})
CURL_COMMAND = re.compile(r"^(\$ )?curl ", re.MULTILINE)
# test_guides.py runs the commands of the guides.
DOCUMENTS_WITH_CURL = [
    path for path in DOCUMENTS if path.parent != GUIDES and CURL_COMMAND.search(path.read_text())
]
FIRST_PORT = 8080
# Captures the name and the default value from a table row such as: | `--port N` | 8080 | ... |
OPTION_ROW = re.compile(r"^\| `--([a-z-]+)[^`]*` \| *([^ ]*) *\|", re.MULTILINE)

CURL_PARSER = argparse.ArgumentParser()
CURL_PARSER.add_argument("-X", dest="method")
CURL_PARSER.add_argument("-d", dest="body")
CURL_PARSER.add_argument("-H", dest="headers", action="append", default=[])
CURL_PARSER.add_argument("-N", dest="is_stream", action="store_true")
CURL_PARSER.add_argument("-m", dest="timeout_s")
CURL_PARSER.add_argument("url")


def relative_name(path):
    return str(path.relative_to(ROOT))


def send_like_curl(nodes, command):
    """Run a `curl` command with requests, and return the response body."""
    options = CURL_PARSER.parse_args(shlex.split(command)[1:])
    url = urllib.parse.urlsplit(f"http://{options.url}")
    response = nodes[url.port - FIRST_PORT].request(
        method=options.method or ("POST" if options.body else "GET"),
        path=url._replace(scheme="", netloc="").geturl(),
        data=options.body,
        headers=dict(header.split(": ") for header in options.headers),
        stream=options.is_stream,
    )
    if options.is_stream:
        with response:
            return next(response.iter_lines(chunk_size=1)).decode() + "\n\n"
    return response.text


def have_converged(nodes):
    """Return whether all nodes have applied the same increments."""
    first, *others = [node.app.store.vector() for node in nodes]
    return all(vector == first for vector in others)


def test_curl_examples_are_found():
    """If no document matched, pytest would skip the parametrized test instead of failing it."""
    assert {ROOT / "README.md", ROOT / "docs/api.md"} <= set(DOCUMENTS_WITH_CURL)


@pytest.mark.quick
@pytest.mark.parametrize("path", DOCUMENTS_WITH_CURL, ids=relative_name)
def test_curl_examples_match_real_responses(path, cluster):
    examples = [
        (command, output)
        for command, output in find_commands(path.read_text())
        if command.startswith("curl ")
    ]
    assert examples, "the curl commands are not in a ```sh block"
    real_ids = {}  # Maps each id in the document to the id that the node returned instead.
    for command, output in examples:
        wait_until(lambda: have_converged(cluster))
        command = UUID.sub(lambda match: real_ids[match[0]], command)
        body = send_like_curl(cluster, command)
        if output == "":
            assert '"status": ' not in body, command  # Every error response has this field.
            continue
        assert UUID.sub("ID", body) == UUID.sub("ID", output), command
        for shown, real in zip(UUID.findall(output), UUID.findall(body), strict=True):
            assert real_ids.setdefault(shown, real) == real, command
            assert WriteId.parse(shown).seq == WriteId.parse(real).seq, command


def test_commands_that_start_a_node_have_valid_options(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_private(tmp_path / "secret", "x" * 64)
    text = "\n".join(unwrap(path.read_text()) for path in DOCUMENTS)
    command_lines = re.findall(r"^.*counter(?:_server\.py|-server) (--[^&\n]*)", text, re.MULTILINE)
    assert len(command_lines) > 5
    for arguments in command_lines:
        arguments = arguments.replace("$port", "8080").replace("$COUNTER_SERVERS", "box1:8080")
        startup_checks.check(parse_arguments(shlex.split(arguments)))


def test_subcommands_in_the_prose_exist():
    from counter_client.cli.group import SUBCOMMANDS  # This needs click, unlike the other tests.

    text = "\n".join(path.read_text() for path in DOCUMENTS)
    mentioned = set(re.findall(r"`counter ([a-z][a-z-]*)", text))
    assert len(mentioned) > 5
    assert mentioned <= set(SUBCOMMANDS)


def test_example_token_file_is_valid(tmp_path):
    examples = find_blocks(read("docs/operations.md"), "text")
    assert examples, "the example token file is not in a ```text block"
    for text in examples:
        Tokens(write_private(tmp_path / "tokens", text))


@pytest.mark.heavy
def test_the_guide_creates_a_valid_certificate(tmp_path):
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    for command, _ in find_commands(read("docs/guides/security.md")):
        if command.startswith("deploy/certificates "):
            subprocess.run(["sh", "-ec", command], cwd=tmp_path, check=True)
    verify = ["openssl", "verify", "-x509_strict", "-verify_hostname", "box1"]
    subprocess.run([*verify, "-CAfile", "ca.crt", "node.crt"], cwd=tmp_path, check=True)
    assert {path.stat().st_mode & 0o777 for path in tmp_path.glob("*.key")} == {0o600}


@pytest.mark.heavy
@pytest.mark.parametrize("mistake", ["authority", "node box1"], ids=["second CA", "invalid name"])
def test_a_mistake_replaces_no_certificate(mistake, tmp_path):
    def create(arguments):
        return subprocess.run([ROOT / "deploy/certificates", *arguments.split()], cwd=tmp_path)

    def read_files():
        return {path: path.read_bytes() for path in tmp_path.iterdir() if path.suffix != ".srl"}

    create("authority").check_returncode()
    create("node DNS:box1").check_returncode()
    before = read_files()
    assert create(mistake).returncode != 0
    assert read_files() == before


@pytest.mark.parametrize(
    "path", [*sorted(GUIDES.glob("*.md")), ROOT / "docs/runbook.md"], ids=relative_name
)
def test_no_recipe_has_more_than_four_lines(path):
    for block in find_blocks(path.read_text(), "sh"):
        lines = block.splitlines()
        if block.startswith("$ "):  # The lines without a prompt or an indent are output.
            lines = [line for line in lines if line.startswith(("$ ", "  "))]
        assert len(lines) <= 4, block


def test_no_recipe_has_a_comment():
    """An interactive zsh, the default shell of macOS, takes # for an ordinary word."""
    for path in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]:
        for command, _output in find_commands(path.read_text()):
            assert "#" not in command.split(), command


def test_all_options_are_documented_with_their_defaults():
    defaults = {}
    for field in dataclasses.fields(Config):
        default = getattr(Config(), field.name) or ""
        if isinstance(default, float):
            default = f"{default:g}"
        defaults[field.name.replace("_", "-")] = str(default)
    assert dict(OPTION_ROW.findall(read("docs/operations.md"))) == defaults


def test_all_metrics_are_documented(start_node, tmp_path):
    node = start_node(data=str(tmp_path / "counts.db"))  # Some metrics need a data file.
    exported = set(re.findall(r"^# TYPE (\w+)", node.get("/metrics").text, re.MULTILINE))
    if sys.platform != "linux":
        exported.add("process_resident_memory_bytes")
    table = read("docs/operations.md").partition("\n## Metrics\n")[2].partition("\n## ")[0]
    assert set(re.findall(r"`((?:counter|process)_\w+)`", table)) == exported


def test_all_problem_types_are_documented():
    """Problem types that only peers receive are not part of the public API."""
    reasons = set(Reason) - {Reason.NOT_A_PEER, Reason.WRONG_NODE}
    problem_types = {reason.problem_type for reason in reasons if reason.problem_type}
    assert set(re.findall(r"`/problems/([a-z-]+)`", read("docs/api.md"))) == problem_types


def test_all_paths_are_documented():
    documented = set(re.findall(r"`[A-Z]+ (/[^`?]*)", read("docs/api.md")))
    assert {route.path for route in ROUTES} <= documented
    for path in documented:
        assert any(path == route.path or route.regex.fullmatch(path) for route in ROUTES)


def test_all_alerts_are_documented():
    alerts = re.findall(r"- alert: (\w+)", read("deploy/alerts.yaml"))
    documented = re.findall(r"`(Counter\w+)`", read("docs/guides/troubleshooting.md"))
    assert set(documented) == set(alerts)


def test_quoted_log_messages_exist():
    paths = [*ROOT.glob("*.py"), *ROOT.glob("counter/**/*.py")]
    source = "".join(path.read_text() for path in paths)
    # Of the guide's code spans, only log messages consist of three or more plain words.
    spans = re.findall(r"`([a-zA-Z']+(?: [a-zA-Z']+){2,})`", read("docs/guides/troubleshooting.md"))
    assert spans
    assert [message for message in spans if message not in source] == []


def find_anchors(path):
    """Return the anchors of all headings, as GitHub creates them."""
    headings = re.findall(r"^#+ (.*)$", path.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("path", DOCUMENTS, ids=relative_name)
def test_links_resolve(path):
    for link in re.findall(r"\]\(([^)]+)\)", path.read_text()):
        url = urllib.parse.urlsplit(link)
        if url.scheme:
            continue
        target = path
        if url.path:
            target = path.parent / url.path
        assert target.exists(), link
        assert not url.fragment or url.fragment in find_anchors(target), link
