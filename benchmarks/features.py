"""Measure each feature through each interface, at a usual size and at ten times that.

    pip install -e '.[benchmarks]' -e './client[cli,limits]'
    python benchmarks/features.py                           # print the table
    python benchmarks/features.py --publish                 # and write it to features.csv
    python benchmarks/features.py top list --beside ../old  # compare some jobs with a checkout

Takes about five minutes for each checkout, and needs Linux. Exits with status 1 if a job fails or
its result is wrong. benchmarks/README.md explains the columns.
"""

import argparse
import csv
import itertools
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "client"))

from jobs import JOBS
from jobs.trial import Cost, Job
from loads import Table
from processes import ROOT
from tables import PAGE, describe_setup, find_table, format_cell, format_table, replace_table

RESULTS = ROOT / "benchmarks/features.csv"
TITLE = "Feature"
SETUP_TITLE = "Setup for features"
USUAL, TENFOLD = 1, 10
MB = 1e6

# Each column's value, given the costs at the usual size and at ten times that.
COLUMNS: dict[str, Callable[[Cost, Cost], float]] = {
    "CPU ×10 (ms)": lambda _, tenfold: tenfold.cpu_s * 1000,
    "Growth": lambda usual, tenfold: tenfold.cpu_s / usual.cpu_s,
    "Node ×10 (MB)": lambda _, tenfold: tenfold.node_bytes / MB,
    "Caller ×10 (MB)": lambda _, tenfold: tenfold.caller_bytes / MB,
    "Disk ×10 (MB)": lambda _, tenfold: tenfold.disk_bytes / MB,
}


class Checkout:
    """A version of the project, whose server, client and commands are measured together."""

    def __init__(self, path: Path, bytecode_folder: str) -> None:
        self.path = path.resolve()
        # A variable such as COUNTER_PEERS or HTTP_PROXY would involve other servers.
        self._environment = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(self.path / "client"),
            "PYTHONPYCACHEPREFIX": bytecode_folder,  # leaves the checkout unchanged
            "PYTHONUTF8": "1",
        }
        # Compile the modules now, or the first job that uses them would pay for that.
        self._run_python("-m", "counter_client", "--help")
        self._run_python(self.path / "counter_server.py", "--help")

    def run(self, job: Job, factor: int) -> dict[str, Cost]:
        """Return a job's cost through each interface, at `factor` times its usual size."""
        output = self._run_python("-m", "jobs", self.path, job.name, factor)
        return {interface: Cost(**fields) for interface, fields in json.loads(output).items()}

    def _run_python(self, *arguments: object) -> bytes:
        command = [sys.executable, *map(str, arguments)]
        return subprocess.check_output(command, cwd=ROOT / "benchmarks", env=self._environment)


@dataclass(frozen=True)
class Measurement:
    """What a job has cost through one interface, by checkout and by the factor of its size."""

    label: str
    usual_size: int
    unit: str
    costs: dict[tuple[Checkout, int], Cost] = field(default_factory=dict)


def measure(job: Job, checkouts: list[Checkout], rounds: int) -> list[Measurement]:
    """Run a job at both sizes. The checkouts take turns, because a machine's speed drifts."""
    measurements = {
        interface.label: Measurement(f"{job.name}, {interface.label}", size, job.unit)
        for interface, size in job.sizes.items()
    }
    for _, factor, checkout in itertools.product(range(rounds), (USUAL, TENFOLD), checkouts):
        for interface, cost in checkout.run(job, factor).items():
            costs = measurements[interface].costs
            # Other work on the machine can only add to a cost, so the cheapest round is kept.
            if (checkout, factor) not in costs or cost.cpu_s < costs[checkout, factor].cpu_s:
                costs[checkout, factor] = cost
    return list(measurements.values())


def to_table(measurements: list[Measurement], checkouts: list[Checkout]) -> Table:
    """Return a row for each measurement, whose cells have a figure for each of the `checkouts`."""
    table: Table = {}
    for each in measurements:
        pairs = [(each.costs[one, USUAL], each.costs[one, TENFOLD]) for one in checkouts]
        row = table[each.label] = {"Usual size": f"{each.usual_size:,} {each.unit}"}
        for column, value in COLUMNS.items():
            row[column] = " → ".join(format_cell(round(value(*pair), 1)) for pair in pairs)
    return table


def write_results(table: Table) -> None:
    """Write one checkout's table to RESULTS, without thousands separators in its figures."""
    with RESULTS.open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow([TITLE, "Usual size", *COLUMNS])
        for label, row in table.items():
            figures = [str(row[column]).replace(",", "") for column in COLUMNS]
            writer.writerow([label, row["Usual size"], *figures])


def parse_options() -> argparse.Namespace:
    descriptions = [f"  {name:20}{job.function.__doc__}" for name, job in JOBS.items()]
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="\n".join(["jobs:", *descriptions]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "jobs", nargs="*", metavar="JOB", help="run only the jobs whose names start like this"
    )
    parser.add_argument(
        "--beside",
        type=Path,
        metavar="CHECKOUT",
        help="also measure this checkout, and show each figure as THAT → THIS",
    )
    parser.add_argument(
        "--rounds", type=int, default=1, help="keep the best of this many rounds (default: 1)"
    )
    parser.add_argument(
        "--publish", action="store_true", help="write this checkout's table to features.csv"
    )
    options = parser.parse_args()

    for prefix in options.jobs:
        if not any(name.startswith(prefix) for name in JOBS):
            parser.error(f"no job's name starts with {prefix!r}; --help lists the jobs")
    if options.beside and not (options.beside / "client/counter_client").is_dir():
        parser.error(f"{options.beside} is not a checkout of this project")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if options.publish and options.jobs:
        parser.error("--publish replaces the whole table, so it needs all jobs")
    return options


def main() -> None:
    options = parse_options()
    jobs = [job for name, job in JOBS.items() if name.startswith(tuple(options.jobs or [""]))]
    paths = [options.beside, ROOT] if options.beside else [ROOT]
    if options.publish:  # Fail now rather than after minutes of measuring.
        find_table(PAGE, SETUP_TITLE)

    measurements = []
    failed = []
    with tempfile.TemporaryDirectory() as bytecode_folder:
        checkouts = [Checkout(path, bytecode_folder) for path in paths]
        for number, job in enumerate(jobs, start=1):
            print(f"{number} of {len(jobs)}: {job.name}", file=sys.stderr)
            try:
                measurements += measure(job, checkouts, options.rounds)
            except subprocess.CalledProcessError as error:
                print(error, file=sys.stderr)  # The job has printed the cause.
                failed.append(job.name)

    if measurements:
        print(format_table(TITLE, to_table(measurements, checkouts)))
    if failed:
        raise SystemExit(f"These jobs failed: {', '.join(failed)}")
    if options.publish:
        replace_table(PAGE, SETUP_TITLE, describe_setup({"Rounds": options.rounds}))
        write_results(to_table(measurements, checkouts[-1:]))


if __name__ == "__main__":
    main()
