"""Simulate clusters on a virtual clock, and measure how fast their nodes learn the news.

    .venv/bin/python benchmarks/clusters.py [SIZE...]

The nodes are real.  The network is the one of the tests, where a message takes about 10 ms.
So the figures do not depend on the machine.
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from tests.simulation.network import Network

SIZES = [3, 24, 100]
TIMEOUT_S = 300.0
IDLE_S = 30.0
LINE = "{:>6}{:>10}{:>15}{:>15}{:>18}"


def measure(size: int) -> None:
    """Print a line about a cluster with `size` nodes."""
    network = Network(seed=size)
    addresses = [f"10.0.0.{number}:8080" for number in range(size)]
    for address in addresses:
        network.start(address, seeds=addresses[:1])
    joined_s = network.run(TIMEOUT_S, until=network.is_well)

    network.run(IDLE_S)  # until nobody repeats the news about these nodes
    network.bytes = 0
    network.run(IDLE_S)
    bytes_per_second = network.bytes / size / IDLE_S

    network.nodes[addresses[1]].increment()
    counted_s = network.run(TIMEOUT_S, until=network.agrees)

    network.kill(addresses[2])
    ended_s = network.run(TIMEOUT_S, until=network.knows_itself)

    times = [f"{seconds:.2f} s" for seconds in (joined_s, counted_s, ended_s)]
    print(LINE.format(size, *times, f"{bytes_per_second:,.0f} bytes/s"), flush=True)


def main() -> None:
    sizes = [int(argument) for argument in sys.argv[1:]]
    print("Time until all nodes know each other, an increment, and that a process was killed:")
    print(LINE.format("nodes", "members", "an increment", "a killed node", "idle, each sends"))
    for size in sizes or SIZES:
        measure(size)


if __name__ == "__main__":
    main()
