"""Jobs that load, move, compare, export or delete many counters at once."""

import csv
import ipaddress
import random
from collections import Counter
from datetime import timedelta
from pathlib import Path
from urllib.parse import quote

from counter_client import Row

from . import data
from .interfaces import Command, parse_export
from .trial import Trial, check, everywhere, job

SITE = "site.example"
BROWSER = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"
LOG_DAYS = 30


@job(everywhere(1500), "counters")
def import_day(trial: Trial) -> None:
    """A plain import of one row for each counter, into an empty node."""
    load(trial, data.one_day(trial.size))


@job(everywhere(1500), "counters")
def import_day_set(trial: Trial) -> None:
    """The same import with --set, or mode=set."""
    load(trial, data.one_day(trial.size), replace=True)


@job({Command: 1500}, "counters")
def delete_prefix(trial: Trial) -> None:
    """`delete --prefix` of the counters that import-day loads."""
    caller = trial.start()
    trial.http().load([*data.one_day(trial.size), Row("visits@1d", data.TODAY, 1)])
    trial.measure(lambda: caller.run("delete", prefix="views/", yes=True))
    check(trial.http().counts("v"), {"visits@1d": 1})


@job({Command: 50}, "counters")
def import_history(trial: Trial) -> None:
    """A plain import of 400 days for each counter, into an empty node."""
    load(trial, data.full_history(trial.size))


@job({Command: 50}, "counters")
def import_history_set(trial: Trial) -> None:
    """The same import with --set."""
    load(trial, data.full_history(trial.size), replace=True)


def load(trial: Trial, rows: list[Row], replace: bool = False) -> None:
    caller = trial.start()
    trial.measure(lambda: caller.load(rows, replace))
    check(parse_export(trial.http().export("views/")), sorted(rows))


@job({Command: 50}, "counters")
def move_history(trial: Trial) -> None:
    """`move --prefix` of the counters that import-history loads."""
    caller, rows = trial.start_with(data.full_history)
    trial.measure(lambda: caller.run("move", "views/", "pages/", prefix=True, yes=True))
    moved = [row._replace(name=row.name.replace("views/", "pages/", 1)) for row in rows]
    check(parse_export(trial.http().export("pages/")), sorted(moved))
    check({row.amount for row in parse_export(trial.http().export("views/"))}, {0})


@job({Command: 50}, "counters")
def diff_history(trial: Trial) -> None:
    """`diff` of two files like that of import-history, in which every tenth row differs."""
    caller = trial.start()
    before = data.full_history(trial.size)
    after = before.copy()
    after[::10] = [row._replace(amount=row.amount + 1) for row in before[::10]]
    for name, rows in [("before.csv", before), ("after.csv", after)]:
        with (trial.folder / name).open("w", newline="") as file:
            csv.writer(file).writerows(rows)

    command = ["-m", "counter_client", "diff", "before.csv", "after.csv"]
    output = trial.measure(lambda: caller.run_python(*command))
    check(parse_export(output), sorted(row._replace(amount=1) for row in before[::10]))


@job(everywhere(50), "counters")
def export_history(trial: Trial) -> None:
    """A CSV export of 400 days for each counter."""
    caller, rows = trial.start_with(data.full_history)
    check(parse_export(trial.measure(lambda: caller.export("views/"))), sorted(rows))


@job({Command: 15_000}, "lines")
def import_log(trial: Trial) -> None:
    """`import-log` of 30 days, in which most visitors come from another site."""
    caller = trial.start()
    log = trial.folder / "access.log"
    expected = write_log(log, trial.size)
    trial.measure(lambda: caller.run("import-log", log, site=SITE))
    check(trial.http().counts("", last=LOG_DAYS + 2), expected)


def write_log(path: Path, lines: int) -> dict[str, int]:
    """Write an access log with a new visitor in each line, and return the counts that it holds."""
    rng = random.Random(lines)
    pages = data.popular(data.paths(lines // 100), lines)
    referrers = data.popular([f"site-{number}.example" for number in range(100)], lines)
    rng.shuffle(referrers)
    counts: Counter[str] = Counter()
    with path.open("w") as file:
        for number, (page, referrer) in enumerate(zip(pages, referrers, strict=True)):
            is_image, is_referred = rng.random() < 0.2, rng.random() < 0.8
            if not is_image:
                counts[f"views/{page}@1d"] += 1
            if is_referred and not is_image:
                counts[f"referrers/{referrer}@1d"] += 1

            visitor = ipaddress.ip_address("10.0.0.0") + number
            time = data.NOW - timedelta(days=1 + LOG_DAYS * (1 - number / lines))
            url = quote(f"/{page}.png" if is_image else f"/{page}")
            source = f"https://{referrer if is_referred else SITE}/"
            request = f'[{time:%d/%b/%Y:%H:%M:%S %z}] "GET {url} HTTP/1.1" 200 5120'
            file.write(f'{visitor} - - {request} "{source}" "{BROWSER}"\n')
    return dict(counts)
