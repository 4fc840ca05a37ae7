"""Clients and requests that other tools generate from /openapi.json work."""

import importlib
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings

from tests.helpers import run_program

pytestmark = pytest.mark.heavy

PYTHON_PROGRAM = """
import sys

from generated import Client
from generated.api.default import count, counts, increment, increment_many
from generated.models import Amounts, IncrementManyPrefer

with Client(sys.argv[1]) as client:
    first = increment.sync("pages/über uns", client=client)
    for _ in range(2):
        increment.sync("bytes@1mo", client=client, amount=2**40, idempotency_key="upload-1")
    batch = increment_many.sync(client=client, body=Amounts.from_dict({"pages/über uns": 2}))
    after = [first.id, batch.id]
    print(count.sync("pages/über uns", client=client, after=after, timeout=1 / 3).count)
    print(count.sync("bytes@1mo", client=client, last=2).total)
    print(counts.sync(client=client, prefix="pages/").counts["pages/über uns"])
    print(increment.sync("pages/über uns", client=client, max_=3).status)
    batch = Amounts.from_dict({"old@1d": [["1999-01-01", 1]], "new@1d": [[None, 2**40]]})
    lenient = IncrementManyPrefer("handling=lenient")
    print(increment_many.sync(client=client, body=batch, prefer=lenient).rejected[0].entry)
"""

TYPESCRIPT_PROGRAM = """
import createClient from "openapi-fetch";
import type { paths } from "./generated.js";

const client = createClient<paths>({ baseUrl: "URL" });
const page = { name: "pages/über uns" };
const bytes = { name: "bytes@1mo" };

const first = await client.POST("/increment/{name}", { params: { path: page } });
for (const _ of [1, 2]) {
  const header = { "Idempotency-Key": "upload-1" };
  await client.POST("/increment/{name}", {
    params: { path: bytes, query: { amount: 2 ** 40 }, header },
  });
}
const batch = await client.POST("/increments", { body: { [page.name]: 2 } });
const query = { after: [first.data!.id!, batch.data!.id!], timeout: 1 / 3 };
const count = await client.GET("/count/{name}", { params: { path: page, query } });
const series = await client.GET("/count/{name}", { params: { path: bytes, query: { last: 2 } } });
const listing = await client.GET("/counts", { params: { query: { prefix: "pages/" } } });
const rejected = await client.POST("/increment/{name}", {
  params: { path: page, query: { max: 3 } },
});
if (typeof listing.data === "string") throw new Error("only format=csv returns a string");
console.log(count.data?.count, series.data?.total);
console.log(listing.data?.counts[page.name], rejected.error?.status);
const lenient = await client.POST("/increments", {
  params: { header: { Prefer: "handling=lenient" } },
  body: { "old@1d": [["1999-01-01", 1]], "new@1d": [[null, 2 ** 40]] },
});
console.log(lenient.data?.rejected?.[0].entry);
"""

EXPECTED_OUTPUT = [
    "3",  # the page's count
    str(2**40),  # the bytes, which count once although they were sent twice
    "3",  # the page's count in the listing
    "409",  # the status of the increment that exceeds its maximum
    "0",  # the index of the entry that the lenient batch skips
]


@pytest.fixture
def project(node, tmp_path, monkeypatch):
    """Change to a new directory that contains the node's openapi.json."""
    monkeypatch.chdir(tmp_path)
    Path("openapi.json").write_bytes(node.get("/openapi.json").content)


def test_python_client(node, project):
    importlib.import_module("openapi_python_client")  # skips the test if it is missing
    Path("config.yaml").write_text("post_hooks: []")  # do not format the generated code
    run_program(
        sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning",
        "--path=openapi.json", "--config=config.yaml", "--meta=none", "--output-path=generated",
    )  # fmt: skip
    assert run_program(sys.executable, "-c", PYTHON_PROGRAM, node.url).split() == EXPECTED_OUTPUT


def test_typescript_client(node, project):
    Path("package.json").write_text('{"type": "module"}')
    Path("main.ts").write_text(TYPESCRIPT_PROGRAM.replace("URL", node.url), encoding="utf-8")
    run_program("npm", "install", "openapi-typescript@7", "openapi-fetch@0.17", "typescript@5")
    run_program("npx", "openapi-typescript", "openapi.json", "--output", "generated.d.ts")
    run_program("npx", "tsc", "--strict", "--module", "nodenext", "main.ts")
    assert run_program("node", "main.js").split() == EXPECTED_OUTPUT


def test_valid_requests_get_the_described_responses(start_node, tmp_path):
    import schemathesis

    node = start_node(data=str(tmp_path / "data"))
    schema = schemathesis.openapi.from_dict(node.get("/openapi.json").json())
    checks = [
        schemathesis.checks.not_a_server_error,
        schemathesis.checks.content_type_conformance,
        schemathesis.checks.response_headers_conformance,
        schemathesis.checks.response_schema_conformance,
    ]
    # A read that waits for an increment that never happened times out.
    schema.config.checks.not_a_server_error.expected_statuses = ["2xx", "4xx", "504"]
    finite_operations = schema.exclude(path_regex="^/watch")

    @settings(max_examples=1000, deadline=None, suppress_health_check=list(HealthCheck))
    @given(finite_operations.as_strategy())
    def send(case):
        if case.query and case.query.keys() & {"acks", "after"}:
            case.query["timeout"] = 0
        case.call_and_validate(base_url=node.url, checks=checks)

    send()
