"""Parses, formats and resolves network addresses.

A *host* is a name or an IP address. An *address* is HOST:PORT or [IPV6]:PORT.
"""

import ipaddress
import re
import socket
from functools import lru_cache

MAX_PORT = 65535
ADDRESS = re.compile(
    r"(?: \[ (?P<ipv6>[0-9A-Fa-f:.]+) \] | (?P<host>[\w.-]+) ) : (?P<port>[0-9]{1,5})",
    re.ASCII | re.VERBOSE,
)


def split_address(address: str) -> tuple[str, int]:
    """Return the host and the port of an address. Raises ValueError if it is malformed."""
    match = ADDRESS.fullmatch(address)
    if match is None or not 1 <= int(match["port"]) <= MAX_PORT:
        raise ValueError(f"expected HOST:PORT or [IPV6]:PORT, with a port from 1 to {MAX_PORT}")

    host = match["ipv6"] or match["host"]
    return host, int(match["port"])


def join_address(host: str, port: int) -> str:
    """Return HOST:PORT, or [IPV6]:PORT if the host is an IPv6 address."""
    if ":" in host:
        return f"[{host}]:{port}"
    return f"{host}:{port}"


def is_ipv6(address: str) -> bool:
    """Return whether an address has the form [IPV6]:PORT rather than HOST:PORT."""
    return address.startswith("[")


def address_family(host: str) -> socket.AddressFamily:
    """Return the socket family for a host: IPv6 for an IPv6 address, and otherwise IPv4."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def parse_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse a host as an IP address. Return None if the host is a name."""
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


@lru_cache  # api/browsers.py calls this with --host while it checks a request's Host header.
def is_loopback(host: str) -> bool:
    """Return whether a host can be reached only from this machine."""
    ip = parse_ip(host)
    if ip is None:
        return host == "localhost"
    return ip.is_loopback


def is_wildcard(host: str) -> bool:
    """Return whether a host stands for all network interfaces, as 0.0.0.0 and :: do."""
    ip = parse_ip(host)
    return ip is not None and ip.is_unspecified


def resolve(address: str) -> set[str]:
    """Look up the host of an address in DNS, and return every result as IP:PORT.

    Raises:
        OSError: The lookup has failed.
        UnicodeError: The host is not a valid DNS name.
    """
    host, port = split_address(address)
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    addresses = set()
    for _family, _type, _protocol, _name, socket_address in results:
        ip = str(socket_address[0])
        addresses.add(join_address(ip, port))
    return addresses


def local_host_towards(address: str) -> str:
    """Return the source IP that this machine would use to reach `address`, or else 127.0.0.1."""
    try:
        host, port = split_address(address)
        with socket.socket(address_family(host), socket.SOCK_DGRAM) as probe:
            probe.connect((host, port))  # For UDP, this selects a route and sends nothing.
            return str(probe.getsockname()[0])
    except OSError, ValueError:
        return "127.0.0.1"
