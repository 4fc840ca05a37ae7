"""The command `check`, for scripts, systemd and Docker: it asks a running node how it is."""

import time

import requests
import urllib3

from counter.runtime.addresses import join_address
from counter.runtime.config import Config, Parser, parse_arguments, seconds

TIMEOUT_S = 5.0  # for one answer
INTERVAL_S = 0.2  # between two questions


def run_check(arguments: list[str]) -> None:
    """Ask the node that was started with the same arguments, and print its answer.

    With --wait, waits until the node is ready.  Raises OSError if it does not answer, or is
    not ready in time.
    """
    parser = Parser(
        prog="counter_server.py check",
        usage="%(prog)s [--wait S] [the options of the node]",
        allow_abbrev=False,
    )
    parser.add_argument("--wait", type=seconds(0), help="longest wait until the node is ready")
    options, node_arguments = parser.parse_known_args(arguments)
    config = parse_arguments(node_arguments)
    if options.wait is None:
        print(ask(config, "/healthz"))
        return
    deadline = time.monotonic() + options.wait
    while True:
        try:
            print(ask(config, "/readyz"))
            return
        except OSError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(INTERVAL_S)


def ask(config: Config, path: str) -> str:
    """Return the answer of a node.  Raises OSError if there is none with status 200."""
    session = requests.Session()
    session.trust_env = False  # proxies are not for this
    scheme = "http"
    if config.tls_cert:
        scheme = "https"
        session.cert = (config.tls_cert, config.tls_key)
        # A node whose certificate has expired still counts, so nothing should restart it.
        session.verify = False
        urllib3.disable_warnings()
    url = f"{scheme}://{join_address(config.host, config.port)}{path}"
    try:
        response = session.get(url, headers={"Host": "localhost"}, timeout=TIMEOUT_S)
    except requests.RequestException as error:
        raise OSError(f"no node answers at {url} ({type(error).__name__})") from None
    answer = response.text.strip()
    if response.status_code != 200:
        raise OSError(answer)
    return answer
