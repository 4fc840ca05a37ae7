"""The command line of a node.

Each field of Config is an option: `max_counters` is set by --max-counters.
"""

import argparse
import dataclasses
import ipaddress
import re
import socket
from collections.abc import Callable, Sequence
from typing import Any, NoReturn

from counter import __version__
from counter.runtime.addresses import HOST, parse_address

Clock = Callable[[], float]  # returns seconds

INTEGER = re.compile(r"-?[0-9]{1,10}\Z")
SECONDS = re.compile(r"([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9})\Z")
ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://([a-z0-9._-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5})?\Z")


# The types of options.  Each takes the text from the command line and returns the value, or
# raises ArgumentTypeError with a message for the user.


def integer(least: int, most: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not INTEGER.match(text) or not least <= int(text) <= most:
            raise argparse.ArgumentTypeError(
                f"{text!r} is not an integer from {least} to {most}"
            )
        return int(text)

    return parse


def seconds(least: float) -> Callable[[str], float]:
    def parse(text: str) -> float:
        if not SECONDS.match(text) or float(text) < least:
            raise argparse.ArgumentTypeError(
                f"{text!r} is not a number of seconds, {least} or more"
            )
        return float(text)

    return parse


def address(text: str) -> str:
    try:
        return parse_address(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def addresses(text: str) -> list[str]:
    return [address(part) for part in text.split(",") if part.strip()]


def origin(text: str) -> str:
    text = text.lower()
    if text not in ("*", "null") and not ORIGIN.match(text):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not an origin, such as https://example.org"
        )
    return text


def host_name(text: str) -> str:
    text = text.lower()
    if text != "*" and not HOST.match(text):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a host name, such as counter.example.org"
        )
    return text


def option(default: Any, help: str, metavar: str | None = None, **more: Any) -> Any:
    """Return a field of Config that the command line can set.

    `more` are further arguments of ArgumentParser.add_argument().
    """
    if default:
        help = f"{help} (default: {default})"
    if metavar is not None:
        more["metavar"] = metavar
    return dataclasses.field(default=default, metadata={"help": help, **more})


@dataclasses.dataclass(frozen=True)
class Config:
    """The configuration of a node.  Times are in seconds; empty texts mean "not given"."""

    # Clients.
    port: int = option(
        8080, "port to listen on; 0 means any free port", "N", type=integer(0, 65535)
    )
    host: str = option("127.0.0.1", "address to listen on")
    advertise: str = option(
        "", "address under which other nodes reach this one", "HOST:PORT", type=address
    )
    max_connections: int = option(
        1000, "largest number of connections", "N", type=integer(1, 100_000)
    )
    allow_host: Sequence[str] = option(
        (), "allow requests for this host name", "NAME", type=host_name, action="append"
    )
    cors_origin: Sequence[str] = option(
        (),
        "allow requests from web pages of this origin",
        "ORIGIN",
        type=origin,
        action="append",
    )

    read_only_page: bool = option(
        False, "a web page that changes no counters", action="store_true"
    )

    # Security.
    secret_file: str = option(
        "", "sign messages between nodes with the secret in this file", "FILE"
    )
    tls_cert: str = option("", "use TLS, with the certificate chain in this file", "FILE")
    tls_key: str = option("", "private key of the certificate", "FILE")
    tls_ca: str = option("", "peers need a certificate from an authority in this file", "FILE")
    tls_client_auth: str = option("", "clients need a certificate, too", choices=["required"])
    token_file: str = option("", "clients need a token from this file", "FILE")
    cluster: str = option("counter", "name of the cluster", "NAME")
    insecure: bool = option(
        False, "allow connections from other machines without a secret", action="store_true"
    )

    # Memory.
    max_counters: int = option(
        100_000, "largest number of counters", "N", type=integer(1, 10**6)
    )
    idempotency_window: float = option(
        3600.0, "time in which a repeated key counts once", "S", type=seconds(0.001)
    )
    max_idempotency_keys: int = option(
        1_000_000, "largest number of idempotency keys", "N", type=integer(1, 10**8)
    )

    # The data file.
    data: str = option("", "also keep the counts in this file", "FILE")
    fsync: str = option(
        "always",
        "never: a power failure may undo the latest changes",
        choices=["always", "never"],
    )

    # Other nodes.
    peers: Sequence[str] = option(
        (), "addresses of other nodes", "HOST:PORT,...", type=addresses, action="extend"
    )
    heartbeat_interval: float = option(
        1.0, "time between two heartbeats", "S", type=seconds(0.01)
    )
    peer_timeout: float = option(
        5.0, "time without an answer until a peer is lost", "S", type=seconds(0.01)
    )
    join_timeout: float = option(
        10.0, "longest wait for absent peers at the start", "S", type=seconds(0)
    )
    fanout: int = option(
        10, "largest number of peers to push changes to", "N", type=integer(1, 1000)
    )
    retry_backoff: float = option(
        0.1, "longest wait after the first failure", "S", type=seconds(0.001)
    )
    retry_backoff_max: float = option(
        5.0, "longest wait after many failures", "S", type=seconds(0.001)
    )
    retry_workers: int = option(8, "threads that send to peers", "N", type=integer(2, 256))
    drain_timeout: float = option(
        5.0, "longest wait for peers when stopping", "S", type=seconds(0)
    )

    # The log.
    log_level: str = option(
        "info", "lowest level to log", choices=["debug", "info", "warning", "error"]
    )
    log_format: str = option("text", "format of each line", choices=["text", "json"])


class Parser(argparse.ArgumentParser):
    """An ArgumentParser that reports an error in one line, without the usage."""

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{self.prog}: {message}\n")


def parse_arguments(arguments: list[str]) -> Config:
    """Return the configuration from a command line.

    If the command line is wrong, prints one line and raises SystemExit with status 2.
    """
    parser = Parser(
        prog="counter_server.py",
        description="A node of a distributed in-memory counter."
        " Times are in seconds, fractions allowed.",
        epilog="There are also counter_server.py check, which asks a running node how it is,"
        " and for data files counter_server.py export and counter_server.py import.",
        argument_default=argparse.SUPPRESS,  # Config has the defaults
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"%(prog)s {__version__}")
    for field in dataclasses.fields(Config):
        parser.add_argument(f"--{field.name.replace('_', '-')}", **field.metadata)
    values = vars(parser.parse_args(arguments))
    for name in values:
        if values[name] == "":  # perhaps from a variable that is not set
            parser.error(f"argument --{name.replace('_', '-')}: is empty; leave it out")
    config = Config(**values)
    check_combinations(config, parser)
    return config


def check_combinations(config: Config, parser: Parser) -> None:
    """Report options that do not fit together."""
    if config.peer_timeout <= config.heartbeat_interval:
        parser.error("argument --peer-timeout: must be longer than --heartbeat-interval")
    if config.retry_backoff_max < config.retry_backoff:
        parser.error("argument --retry-backoff-max: must not be shorter than --retry-backoff")
    if bool(config.tls_cert) != bool(config.tls_key):
        parser.error("argument --tls-cert: --tls-cert and --tls-key need each other")
    if config.tls_ca and not config.tls_cert:
        parser.error("argument --tls-ca: needs --tls-cert and --tls-key")
    if config.tls_client_auth and not config.tls_ca:
        parser.error("argument --tls-client-auth: needs --tls-ca")
    if config.secret_file or config.tls_ca or config.insecure:
        return
    if not is_loopback(config.host, parser):
        parser.error(
            "argument --host: other machines can connect to this address,"
            " so add --secret-file, --tls-ca or --insecure"
        )


def is_loopback(host: str, parser: Parser) -> bool:
    """Return whether only this machine can connect to a host name or IP address."""
    try:
        found = socket.getaddrinfo(
            host, None, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
    except (OSError, ValueError) as error:
        parser.error(f"argument --host: {host}: {error}")
    for *_, socket_address in found:
        if not ipaddress.ip_address(socket_address[0]).is_loopback:
            return False
    return True
