"""Options from the command line and the environment."""

import dataclasses

import pytest

from counter.config import SECTIONS, Config, find_unknown_variables, parse_arguments
from counter.process.addresses import split_address

pytestmark = pytest.mark.quick


def test_all_options_have_defaults():
    assert parse_arguments([]) == Config()


def to_flag(field_name):
    """Return the flag for a field of Config, such as "--time-zone" for "time_zone"."""
    return "--" + field_name.replace("_", "-")


def test_help_lists_every_option_under_a_heading(capsys):
    with pytest.raises(SystemExit, match="0"):
        parse_arguments(["--help"])

    text = capsys.readouterr().out
    for option in dataclasses.fields(Config):
        assert f"\n  {to_flag(option.name)} " in text
    for first_option, heading in SECTIONS.items():
        assert f"\n{heading}:\n  {to_flag(first_option)} " in text


def test_some_options_can_be_repeated():
    config = parse_arguments("--peers LocalHost:01,[::1]:2 --peers h3:3 --keep a/@1d=9".split())
    assert config.peers == ["localhost:1", "[::1]:2", "h3:3"]
    assert config.keep == ["a/@1d=9"]


def test_timeouts_may_be_zero():
    config = parse_arguments(["--join-timeout=0", "--drain-timeout=0"])
    assert config.join_timeout == 0
    assert config.drain_timeout == 0


def test_arguments_override_the_environment_or_add_to_its_lists(monkeypatch):
    monkeypatch.setenv("COUNTER_PORT", "1")
    monkeypatch.setenv("COUNTER_CLUSTER", "my shop")
    monkeypatch.setenv("COUNTER_PEERS", "a:1, b:2")

    config = parse_arguments(["--port=2", "--peers=c:3"])

    assert config.port == 2
    assert config.cluster == "my shop"
    assert config.peers == ["a:1", "b:2", "c:3"]


@pytest.mark.parametrize(
    "value, is_on",
    [("1", True), ("True", True), ("yes", True), ("off", False), ("0", False), ("", False)],
)
def test_a_switch_in_the_environment_accepts_the_usual_spellings(monkeypatch, value, is_on):
    monkeypatch.setenv("COUNTER_INSECURE", value)
    assert parse_arguments([]).insecure is is_on


@pytest.mark.parametrize(
    "variable, value",
    [("COUNTER_INSECURE", "ture"), ("COUNTER_PORT", "80a"), ("COUNTER_PEERS", "tcp://a:1")],
)
def test_invalid_variable_is_refused_by_name(capsys, monkeypatch, variable, value):
    monkeypatch.setenv(variable, value)
    with pytest.raises(SystemExit, match="2"):
        parse_arguments([])
    assert f"{variable}: cannot use {value!r}: expected" in capsys.readouterr().err


@pytest.mark.parametrize(
    "typo, meant",
    [
        ("COUNTER_PEER", "COUNTER_PEERS"),
        ("COUNTER_SECRET", "COUNTER_SECRET_FILE"),
        ("COUNTER_TIMEZONE", "COUNTER_TIME_ZONE"),
        ("COUNTER_DATA_FILE", "COUNTER_DATA"),
        ("COUNTER_keep", "COUNTER_KEEP"),
        ("COUNTER_DB", None),
    ],
)
def test_misspelled_variable_is_matched_with_its_option(typo, meant):
    assert find_unknown_variables([typo]) == {typo: meant}


def test_valid_and_unrelated_variables_are_not_misspellings():
    variables = [
        "COUNTER_DATA",  # spelled correctly
        "PEER",  # lacks the prefix
        # The client reads these.
        "COUNTER_SERVERS",
        "COUNTER_TOKEN",
        "COUNTER_TIMEOUT",
        "COUNTER_CA",
        # Kubernetes sets these for its services.
        "COUNTER_PORT_80_TCP_ADDR",
        "COUNTER_PEERS_PORT",
        "COUNTER_PEERS_SERVICE_HOST",
        "COUNTER_DATA_SERVICE_PORT_HTTP",
    ]
    assert find_unknown_variables(variables) == {}


def test_the_service_link_of_kubernetes_is_not_a_port(monkeypatch):
    """Kubernetes sets COUNTER_PORT to a URL if there is a service named "counter"."""
    monkeypatch.setenv("COUNTER_PORT", "tcp://10.0.0.1:80")
    assert parse_arguments([]).port == 8080


def test_empty_file_name_does_not_disable_tokens(capsys):
    """An empty value usually comes from an unset shell variable."""
    with pytest.raises(SystemExit):
        parse_arguments(["--token-file", ""])
    assert capsys.readouterr().err.count(": must not be empty") == 1


def test_empty_file_name_in_the_environment_does_not_disable_tokens(capsys, monkeypatch):
    monkeypatch.setenv("COUNTER_TOKEN_FILE", "")
    with pytest.raises(SystemExit):
        parse_arguments([])
    assert capsys.readouterr().err.count(": must not be empty") == 1


# Columns: option, value, expected part of the error message.
INVALID_OPTIONS = """
--port 65536                  expected an integer from 0 to 65535
--port 80.5                   expected an integer from 0 to 65535
--peers localhost             expected HOST:PORT
--peers localhost:1,::1:2     cannot use '::1:2': expected HOST:PORT or [IPV6]:PORT
--advertise localhost:99999   with a port from 1 to 65535
--keep 30                     as in @1d=800
--keep @1d=0                  N is 1 to
--keep @1x=30                 1d
--time-zone Mars/Olympus      such as Europe/Berlin
--time-zone ../../etc/passwd  such as Europe/Berlin
--heartbeat-interval nan      expected seconds
--heartbeat-interval 0        expected seconds from 0.001
--retry-workers 0             expected an integer from 1
--log-level loud              expected debug, info, warning or error
--log-format xml              expected text or json
--cors-origin shop.example    expected https://HOST
--allow-host a/b              expected a host
--tls-ca /none                need --tls-cert
--heart 5                     unrecognized arguments: --heart 5; see --help
"""


@pytest.mark.parametrize("row", INVALID_OPTIONS.strip().splitlines())
def test_invalid_option_exits_with_one_line_and_status_2(capsys, row):
    option, value, message = row.split(maxsplit=2)
    with pytest.raises(SystemExit, match="2"):
        parse_arguments([option, value])
    (line,) = capsys.readouterr().err.splitlines()
    assert option in line
    assert message in line


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("", id="empty"),
        pytest.param(":80", id="no host"),
        pytest.param("a:", id="no port"),
        pytest.param("a:0", id="port zero"),
        pytest.param("a:٣", id="non-ASCII digit"),
        pytest.param("a b:80", id="space in the host"),
        pytest.param("[fe80::1%eth0]:80", id="IPv6 zone"),
    ],
)
def test_invalid_addresses_are_rejected(text):
    with pytest.raises(ValueError):
        split_address(text)


@pytest.mark.parametrize(
    "arguments, seeds",
    [
        ("--peers http://Box1:8080/,box2:8080", ["box1:8080", "box2:8080"]),
        ("--peers http://:TOKEN@[::1]:8080,http://[::1]", ["[::1]:8080", "[::1]:80"]),
        ("--peers https://box1:8080,https://box2 --tls-cert pem", ["box1:8080", "box2:443"]),
    ],
)
def test_peers_may_be_the_urls_that_clients_use(arguments, seeds):
    assert parse_arguments(arguments.split()).peers == seeds


@pytest.mark.parametrize(
    "arguments, message",
    [
        ("--peers https://box1:8080", "needs --tls-cert"),
        ("--peers http://box1:8080 --tls-cert pem", "rules out --peers with http://"),
        ("--peers http://:TOKEN@proxy/counter", "cannot use 'http://proxy/counter'"),
    ],
)
def test_a_peer_url_with_the_wrong_scheme_or_a_path_is_refused(arguments, message, capsys):
    with pytest.raises(SystemExit):
        parse_arguments(arguments.split())
    assert message in capsys.readouterr().err
