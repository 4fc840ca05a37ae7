"""Clients and requests that other tools generate from /openapi.json work."""

import importlib
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings

from tests.helpers import require_program, run_program

pytestmark = pytest.mark.heavy

# Each program does the same job with the client of another generator, and prints EXPECTED_OUTPUT.

OPENAPI_PYTHON_CLIENT_PROGRAM = """
import sys

from generated import Client
from generated.api.default import count, counts, increment, increment_many, record_events
from generated.models import Amounts, BoundedAmount, Event, Events, IncrementManyPrefer

with Client(sys.argv[1]) as client:
    first = increment.sync("pages/über uns", client=client)
    for _ in range(2):
        increment.sync("bytes@1mo", client=client, amount=2**40, idempotency_key="upload-1")
    amounts = Amounts()
    amounts["pages/über uns"] = BoundedAmount(amount=2, max_=3)
    batch = increment_many.sync(client=client, body=amounts)
    after = [first.id, batch.id]
    print(count.sync("pages/über uns", client=client, after=after, timeout=1 / 3).count)
    print(count.sync("bytes@1mo", client=client, last=2).total)
    print(counts.sync(client=client, prefix="pages/").counts["pages/über uns"])
    print(increment.sync("pages/über uns", client=client, max_=3).status)
    batch = Amounts.from_dict({"old@1d": [["1999-01-01", 1]], "new@1d": [[None, 2**40]]})
    lenient = IncrementManyPrefer("handling=lenient")
    print(increment_many.sync(client=client, body=batch, prefer=lenient).rejected[0].entry)
    events = [
        Event(amounts=Amounts.from_dict({"users@1d:unique": ["a", "b"]}), idempotency_key="e1"),
        Event(amounts=Amounts.from_dict({"old@1d": 1}), idempotency_key="e2", at="1999-01-01"),
    ]
    counted, refused = record_events.sync(client=client, body=Events(events)).events
    print(counted.counts["users@1d:unique"], refused.status)
"""

OPENAPI_TYPESCRIPT_PROGRAM = """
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
if (typeof listing.data === "string") throw new Error("the default format is JSON");
console.log(count.data?.count, series.data?.total);
console.log(listing.data?.counts[page.name], rejected.error?.status);
const lenient = await client.POST("/increments", {
  params: { header: { Prefer: "handling=lenient" } },
  body: { "old@1d": [["1999-01-01", 1]], "new@1d": [[null, 2 ** 40]] },
});
console.log(lenient.data?.rejected?.[0].entry);
const outcomes = await client.POST("/events", {
  body: {
    events: [
      { amounts: { "users@1d:unique": ["a", "b"] }, idempotency_key: "e1" },
      { amounts: { "old@1d": 1 }, idempotency_key: "e2", at: "1999-01-01" },
    ],
  },
});
const [counted, refused] = outcomes.data!.events;
console.log("counts" in counted && counted.counts["users@1d:unique"], refused.status);
"""

OPENAPI_GENERATOR_PYTHON_PROGRAM = """
from openapi_client import ApiException, DefaultApi, Event, Events

api = DefaultApi()
first = api.increment("pages/über uns")
for _ in range(2):
    api.increment("bytes@1mo", amount=2**40, idempotency_key="upload-1")
batch = api.increment_many({"pages/über uns": {"amount": 2, "max": 3}})
print(api.count("pages/über uns", after=[first.id, batch.id], timeout=1 / 3).count)
print(api.count("bytes@1mo", last=2).total)
print(api.counts(prefix="pages/").counts["pages/über uns"])
try:
    api.increment("pages/über uns", max=3)
except ApiException as error:
    print(error.status)
batch = {"old@1d": [["1999-01-01", 1]], "new@1d": [[None, 2**40]]}
print(api.increment_many(batch, prefer="handling=lenient").rejected[0].entry)
events = [
    Event(amounts={"users@1d:unique": ["a", "b"]}, idempotency_key="e1"),
    Event(amounts={"old@1d": 1}, idempotency_key="e2", at="1999-01-01"),
]
counted, refused = api.record_events(Events(events=events)).events
print(counted.actual_instance.counts["users@1d:unique"], refused.actual_instance.status)
"""

OPENAPI_GENERATOR_TYPESCRIPT_PROGRAM = """
import { DefaultApi, ResponseError } from "./generated";

async function main() {
  const api = new DefaultApi();
  const name = "pages/über uns";

  const first = await api.increment({ name });
  for (const _ of [1, 2]) {
    await api.increment({ name: "bytes@1mo", amount: 2 ** 40, idempotencyKey: "upload-1" });
  }
  const batch = await api.incrementMany({ requestBody: { [name]: { amount: 2, max: 3 } } });
  console.log((await api.count({ name, after: [first.id!, batch.id!], timeout: 1 / 3 })).count);
  console.log((await api.count({ name: "bytes@1mo", last: 2 })).total);
  console.log((await api.counts({ prefix: "pages/" })).counts[name]);
  await api
    .increment({ name, max: 3 })
    .catch((error: ResponseError) => console.log(error.response.status));
  const lenient = await api.incrementMany({
    prefer: "handling=lenient",
    requestBody: { "old@1d": [["1999-01-01", 1]], "new@1d": [[null, 2 ** 40]] },
  });
  console.log(lenient.rejected?.[0].entry);
  const outcomes = await api.recordEvents({
    events: {
      events: [
        { amounts: { "users@1d:unique": ["a", "b"] }, idempotencyKey: "e1" },
        { amounts: { "old@1d": 1 }, idempotencyKey: "e2", at: "1999-01-01" },
      ],
    },
  });
  const [counted, refused] = outcomes.events;
  console.log("counts" in counted && counted.counts["users@1d:unique"], refused.status);
}
main();
"""

EXPECTED_OUTPUT = [
    "3",  # the page's count
    str(2**40),  # the bytes, which count once although they were sent twice
    "3",  # the page's count in the listing
    "409",  # the status of the increment that exceeds its maximum
    "0",  # the index of the entry that the lenient batch skips
    "2",  # the members that the first event adds
    "400",  # the status of the second event, whose window has expired
]


@pytest.fixture
def project(node, tmp_path, monkeypatch):
    """Change to a new directory that contains the node's openapi.json."""
    monkeypatch.chdir(tmp_path)
    Path("openapi.json").write_bytes(node.get("/openapi.json").content)


def test_openapi_python_client(node, project):
    importlib.import_module("openapi_python_client")  # skips the test if it is missing
    Path("config.yaml").write_text("post_hooks: []")  # do not format the generated code
    run_program(
        sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning",
        "--path=openapi.json", "--config=config.yaml", "--meta=none", "--output-path=generated",
    )  # fmt: skip
    output = run_program(sys.executable, "-c", OPENAPI_PYTHON_CLIENT_PROGRAM, node.url)
    assert output.split() == EXPECTED_OUTPUT


def test_openapi_typescript(node, project):
    Path("package.json").write_text('{"type": "module"}')
    program = OPENAPI_TYPESCRIPT_PROGRAM.replace("URL", node.url)
    Path("main.ts").write_text(program, encoding="utf-8")
    # openapi-typescript requires TypeScript 5.
    run_program("npm", "install", "openapi-typescript@7", "openapi-fetch@0.17", "typescript@5.9.3")
    run_program("npx", "openapi-typescript", "openapi.json", "--output", "generated.d.ts")
    run_program("npx", "tsc", "--strict", "--module", "nodenext", "main.ts")
    assert run_program("node", "main.js").split() == EXPECTED_OUTPUT


def run_openapi_generator(language, document, output):
    """Generate a client with the default options, from the path or the URL of a document."""
    importlib.import_module("openapi_generator_cli")  # skips the test if it is missing
    require_program("java")
    run_program(
        sys.executable, "-c", "from openapi_generator_cli import cli; cli()", "generate",
        "--generator-name", language, "--input-spec", document, "--output", output,
    )  # fmt: skip


def test_openapi_generator_for_python(node, project):
    """The program passes no address, since the default is the node that served the document."""
    run_openapi_generator("python", f"{node.url}/openapi.json", output=".")
    output = run_program(sys.executable, "-c", OPENAPI_GENERATOR_PYTHON_PROGRAM)
    assert output.split() == EXPECTED_OUTPUT


def test_openapi_generator_for_typescript(node, project):
    run_openapi_generator("typescript-fetch", f"{node.url}/openapi.json", output="generated")
    Path("package.json").write_text("{}")
    Path("main.ts").write_text(OPENAPI_GENERATOR_TYPESCRIPT_PROGRAM, encoding="utf-8")
    run_program("npm", "install", "typescript@7.1.2")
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
