"""The `check` command: a health and readiness probe for scripts, systemd and Docker."""

import time

import requests
import urllib3

from counter.addresses import join_address
from counter.config import Config, Parser, parse_arguments, seconds

PROBE_TIMEOUT_S = 5.0
PROBE_INTERVAL_S = 0.2


def run_check(arguments: list[str]) -> None:
    """Probe the node that was started with the same options, and print its response.

    Raises:
        OSError: The node does not respond or, with --wait, does not become ready in time.
    """
    parser = Parser(
        prog="counter_server.py check",
        usage="%(prog)s [--wait S] [node options]",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--wait", type=seconds(0), metavar="S", help="wait up to S seconds for readiness"
    )
    options, node_arguments = parser.parse_known_args(arguments)
    config = parse_arguments(node_arguments)
    if options.wait is None:
        print(probe(config, "/healthz"))
        return
    deadline = time.monotonic() + options.wait
    while True:
        try:
            print(probe(config, "/readyz"))
            return
        except OSError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(PROBE_INTERVAL_S)


def probe(config: Config, path: str) -> str:
    """GET `path` from the local node. Raises OSError unless the status is 200."""
    session = requests.Session()
    session.trust_env = False  # ignore proxy settings
    scheme = "http"
    if config.tls_cert:
        scheme = "https"
        # Restarting a node would not fix an expired certificate, so neither verify the node's
        # certificate nor present it unless the node requires one.
        session.verify = False
        urllib3.disable_warnings()
        if config.tls_client_auth:
            session.cert = (config.tls_cert, config.tls_key)
    host = "127.0.0.1" if config.host in ("::", "0.0.0.0") else config.host
    url = f"{scheme}://{join_address(host, config.port)}{path}"
    try:
        response = session.get(url, headers={"Host": "localhost"}, timeout=PROBE_TIMEOUT_S)
    except requests.RequestException as error:
        raise OSError(f"no response from {url} ({type(error).__name__})") from None
    body = response.text.strip()
    if response.status_code != 200:
        raise OSError(body)
    return body
