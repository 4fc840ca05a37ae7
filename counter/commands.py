"""The command line: running a node, backing up its file, or checking on it."""

import logging
import sys
import time
from collections.abc import Callable

import requests
import urllib3

from counter.config import WAIT, Config, Parser, parse_arguments
from counter.disk.database import back_up
from counter.errors import ConfigError, DataFileError
from counter.process import logs
from counter.process.system import is_wildcard, join_address

log = logging.getLogger("counter.server")

PROBE_TIMEOUT_S = 5.0
PROBE_PAUSE_S = 0.2


def run(arguments: list[str], serve: Callable[[Config], bool]) -> int:
    """Return the exit status: 2 if the options are wrong, and 1 after any other failure."""
    if arguments[:1] == ["check"]:
        return check(arguments[1:])
    config = parse_arguments(arguments)
    logs.configure(config.log_level, config.log_format)
    try:
        if config.data and config.backup:
            back_up(config.data, config.backup)
            return 0
        return 0 if serve(config) else 1
    except (ConfigError, DataFileError, OSError) as error:
        log.error("%s", error)
        return 2 if isinstance(error, ConfigError) else 1


def check(arguments: list[str]) -> int:
    """Probe the node on this machine that has the same options, and print its response."""
    parser = Parser(usage="%(prog)s check [--wait S] [the node's options]", allow_abbrev=False)
    parser.add_argument("--wait", type=WAIT.parse_one, metavar="S", help="wait until it is ready")
    options, node_arguments = parser.parse_known_args(arguments)
    config = parse_arguments(node_arguments)
    deadline = time.monotonic() + (options.wait or 0)
    while True:
        is_ok, text = _probe(config, "/healthz" if options.wait is None else "/readyz")
        if is_ok or time.monotonic() >= deadline:
            print(text, file=sys.stdout if is_ok else sys.stderr)
            return 0 if is_ok else 1
        time.sleep(PROBE_PAUSE_S)


def _probe(config: Config, path: str) -> tuple[bool, str]:
    """Return whether the node responds with success, and what it says."""
    address = join_address("127.0.0.1" if is_wildcard(config.host) else config.host, config.port)
    url = f"{'https' if config.tls_cert else 'http'}://{address}{path}"
    with requests.Session() as session:
        session.trust_env = False  # HTTP_PROXY is not meant for this machine
        session.verify = False  # an expired certificate must not get the node restarted
        urllib3.disable_warnings()
        try:
            response = session.get(url, headers={"Host": "localhost"}, timeout=PROBE_TIMEOUT_S)
        except requests.RequestException as error:
            return False, f"no response from {url} ({type(error).__name__})"
    return response.ok, response.text.strip()
