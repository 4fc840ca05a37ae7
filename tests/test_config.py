"""Command-line options and secret files."""

import os
import stat
from types import SimpleNamespace

import pytest

from counter.addresses import parse_address
from counter.config import Config, parse_arguments, split_words
from counter.security.credentials import read_private_file, read_secret_file

# User ids.
ROOT = 0
USER = 1000


def test_all_options_have_defaults_and_help():
    assert parse_arguments([]) == Config()
    with pytest.raises(SystemExit) as caught:
        parse_arguments(["--help"])
    assert caught.value.code == 0


def test_some_options_can_be_repeated():
    config = parse_arguments(
        "--peers localhost:1,[::1]:2 --peers h3:3 --allow-host a --allow-host b".split()
    )
    assert config.peers == ["localhost:1", "[::1]:2", "h3:3"]
    assert config.allow_host == ["a", "b"]


def test_empty_file_name_does_not_disable_tokens(capsys):
    """An empty argument usually comes from an unset shell variable."""
    with pytest.raises(SystemExit):
        parse_arguments(["--token-file", ""])
    assert "--token-file: must not be empty" in capsys.readouterr().err


# Columns: option, value, expected part of the error message.
INVALID_OPTIONS = """
--port 65536                  is not an integer from 0 to 65535
--port 80.5                   is not an integer from 0 to 65535
--peers localhost             is not HOST:PORT
--peers localhost:1,::1:2     IPv6 goes in brackets
--advertise localhost:99999   is not HOST:PORT
--heartbeat-interval nan      is not a number of seconds
--heartbeat-interval 0        is not a number of seconds, 0.01 or more
--heartbeat-interval 6        --peer-timeout: must be longer than --heartbeat-interval
--retry-workers 1             is not an integer from 2 to 256
--log-level loud              invalid choice: 'loud'
--cors-origin shop.example    is not an origin, such as
--allow-host a/b              is not a host name
--tls-cert /none              --tls-cert and --tls-key must be used together
--tls-ca /none                --tls-ca: requires --tls-cert and --tls-key
--host 0.0.0.0                add --secret-file, --tls-ca or --insecure
--host ::                     add --secret-file, --tls-ca or --insecure
--host a..b                   argument --host: a..b
--heart 5                     unrecognized arguments: --heart
"""


@pytest.mark.parametrize("row", INVALID_OPTIONS.strip().splitlines())
def test_invalid_option_exits_with_one_line_and_status_2(capsys, row):
    option, value, message = row.split(maxsplit=2)
    with pytest.raises(SystemExit) as caught:
        parse_arguments([option, value])
    assert caught.value.code == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert option in line
    assert message in line


@pytest.mark.parametrize(
    "text, address",
    [
        ("LocalHost:08080", "localhost:8080"),
        (" box1.example:1 ", "box1.example:1"),
        ("[0:0::1]:80", "[::1]:80"),
    ],
)
def test_addresses_are_canonicalized(text, address):
    """Nodes compare addresses as strings."""
    assert parse_address(text) == address
    assert parse_address(address) == address


@pytest.mark.parametrize("text", ["", ":80", "a:", "a:0", "a:٣", "a b:80", "[fe80::1%eth0]:80"])
def test_invalid_addresses_are_rejected(text):
    with pytest.raises(ValueError):
        parse_address(text)


@pytest.mark.parametrize(
    "mode, owner, user, mount_flags, is_rejected",
    [
        (0o600, USER, USER, 0, False),
        (0o640, USER, USER, 0, True),
        (0o604, USER, USER, 0, True),
        (0o644, USER, ROOT, 0, True),  # Root can change the permissions of any file.
        (0o444, ROOT, USER, 0, False),  # a Kubernetes secret
        (0o444, ROOT, ROOT, os.ST_RDONLY, False),  # a Docker secret in a container run as root
    ],
)
def test_loose_permissions_are_rejected_if_fixable(
    monkeypatch, tmp_path, mode, owner, user, mount_flags, is_rejected
):
    path = tmp_path / "secret"
    path.write_text("secret")
    stat_fields = list(os.stat(path))
    stat_fields[stat.ST_MODE] = mode
    stat_fields[stat.ST_UID] = owner
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(os, "fstat", lambda _: os.stat_result(stat_fields))
    monkeypatch.setattr(os, "fstatvfs", lambda _: SimpleNamespace(f_flag=mount_flags))
    if is_rejected:
        with pytest.raises(ValueError, match="accessible to other users"):
            read_private_file(str(path))
    else:
        assert read_private_file(str(path)) == b"secret"


def test_secret_file_contains_one_long_secret_per_line(tmp_path):
    path = tmp_path / "secret"
    path.touch(mode=0o600)
    path.write_text(f"{'1' * 32}\n\n {'2' * 32}\n")
    assert read_secret_file(str(path)) == (b"1" * 32, b"2" * 32)
    path.write_text(f"{'1' * 32}\nshort\n")
    with pytest.raises(ValueError, match="a secret must be at least 32 bytes"):
        read_secret_file(str(path))
    path.write_text("\n\n")
    with pytest.raises(ValueError, match="is empty"):
        read_secret_file(str(path))


def test_options_can_come_from_a_file(tmp_path):
    path = tmp_path / "node.conf"
    path.write_text("# A comment\n--port 1 --cluster 'my shop'\n\n--peers=a:1  # the seed\n")
    config = parse_arguments([f"@{path}", "--port=2"])
    assert (config.port, config.cluster, config.peers) == (2, "my shop", ["a:1"])


@pytest.mark.parametrize(
    "platform, word, value",
    [
        ("linux", r"my\ counts.db", "my counts.db"),
        ("win32", r"C:\data\counts.db", r"C:\data\counts.db"),
        ("win32", r'"\\host\my data\counts.db"', r"\\host\my data\counts.db"),
    ],
)
def test_backslash_is_an_escape_except_on_windows(monkeypatch, platform, word, value):
    monkeypatch.setattr("sys.platform", platform)
    assert split_words(f"--data {word}  # a comment") == ["--data", value]


@pytest.mark.parametrize("text", ["--cluster 'unclosed", "@node.conf", "@missing.conf"])
def test_invalid_options_file_is_reported_in_one_line(tmp_path, monkeypatch, capsys, text):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "node.conf").write_text(text)
    with pytest.raises(SystemExit):
        parse_arguments(["@node.conf"])
    assert len(capsys.readouterr().err.splitlines()) == 1
