"""Addresses of nodes, as HOST:PORT or [IPV6]:PORT."""

import ipaddress
import re

ADDRESS = re.compile(r"(?:\[([0-9A-Fa-f:.]+)\]|([\w.-]+)):([0-9]{1,5})", re.ASCII)


def split_address(address: str) -> tuple[str, int]:
    """Split HOST:PORT or [IPV6]:PORT. Raises ValueError."""
    match = ADDRESS.fullmatch(address)
    if not match or not 0 < int(match[3]) < 65536:
        raise ValueError("expected HOST:PORT or [IPV6]:PORT, with a port from 1 to 65535")
    return match[1] or match[2], int(match[3])


def join_address(host: str, port: int) -> str:
    """Undo split_address()."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Return the IP address that a host is, or None if it is a name."""
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Return whether only this machine can connect to a host."""
    ip = parse_ip(host)
    return ip.is_loopback if ip else host == "localhost"


def is_wildcard(host: str) -> bool:
    """Return whether a host stands for all interfaces, as 0.0.0.0 and :: do."""
    ip = parse_ip(host)
    return ip is not None and ip.is_unspecified
