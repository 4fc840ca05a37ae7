"""The dashboard: one page, assembled from the files in this directory. Start at main.js.

Behind a load balancer, separate assets could come from nodes that run different versions. So
the ES modules are embedded in an import map, which names each of them "dashboard/FILE".
"""

import json
import secrets
from pathlib import Path
from string import Template
from urllib.parse import quote

DIRECTORY = Path(__file__).parent
POLICY = Template(
    "default-src 'none'; script-src 'nonce-$nonce'; style-src 'nonce-$nonce'; img-src data:;"
    " connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'; trusted-types 'none'"
)


def _to_data_url(module: Path) -> str:
    source = f"{module.read_text('utf-8')}//# sourceURL={module.name}"  # for stack traces
    return "data:text/javascript," + quote(source, safe=" !$&'()*+,/:;=>?@[]`{|}")


PAGE = Template((DIRECTORY / "index.html").read_text("utf-8"))
STYLE = (DIRECTORY / "style.css").read_text("utf-8")
MODULES = {f"dashboard/{path.name}": _to_data_url(path) for path in DIRECTORY.glob("*.js")}
IMPORT_MAP = json.dumps({"imports": MODULES}, sort_keys=True)


def render() -> tuple[bytes, tuple[tuple[str, str], ...]]:
    """Return the page and its security headers, which let only its own code run."""
    nonce = secrets.token_urlsafe(16)  # unlike a hash, a nonce also covers a script's imports
    headers = (
        ("Content-Security-Policy", POLICY.substitute(nonce=nonce)),
        ("X-Content-Type-Options", "nosniff"),
        ("Referrer-Policy", "no-referrer"),
    )
    return PAGE.substitute(nonce=nonce, style=STYLE, import_map=IMPORT_MAP).encode(), headers
