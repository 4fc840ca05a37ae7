"""The root of the repository, and the Python files of the server."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
FILES = [*ROOT.glob("*.py"), *ROOT.glob("counter/**/*.py")]
