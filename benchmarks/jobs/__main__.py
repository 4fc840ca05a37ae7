"""Runs one job at one size, and prints its cost through each interface as JSON.

    python -m jobs CHECKOUT JOB FACTOR

features.py starts this with the checkout's client on PYTHONPATH. A process can import only one
version of the client, so each checkout needs processes of its own.
"""

import json
import sys
from dataclasses import asdict
from pathlib import Path

from . import JOBS

checkout, name, factor = sys.argv[1:]
costs = JOBS[name].run(Path(checkout), int(factor))
print(json.dumps({interface: asdict(cost) for interface, cost in costs.items()}))
