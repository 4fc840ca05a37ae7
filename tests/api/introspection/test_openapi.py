"""GET /openapi.json matches the implementation."""

import json
from importlib import resources
from urllib.parse import quote, urljoin

import jsonschema
import pytest

from counter import __version__
from counter.api.periods import PERIOD_PARAMETERS
from counter_server import ROUTES
from tests.helpers import run_node

pytestmark = pytest.mark.quick

OPENAPI = (resources.files("counter.api") / "openapi.json").read_bytes()
DOCUMENT = json.loads(OPENAPI)
UNKNOWN_ID = "11111111-0000-8000-8000-000000000001"

# Columns: method, OpenAPI path, request target, expected status.
REQUESTS = """
POST   /increment          /increment                             200
POST   /increment          /increment?acks=2&timeout=0            202
POST   /increment/{name}   /increment/über%20uns@1h               200
POST   /increment/{name}   /increment/visits?durable=true&acks=1  200
POST   /increment/{name}   /increment/visits?max=0                409
POST   /increment/{name}   /increment/visits?amount=0&max=9       200
POST   /increment/{name}   /increment/visits?amount=x             400
POST   /increment/{name}   /increment/u@1h:unique?member=a        200
POST   /reset              /reset                                 200
POST   /reset/{name}       /reset/visits?to=5                     200
POST   /increments         /increments                            200
POST   /increments         /increments?mode=set&dry_run=true      200
POST   /increments         /increments?acks=2&timeout=0           202
POST   /events             /events?acks=1&durable=true            207
POST   /events             /events?acks=2&timeout=0               202
GET    /increments/{id}    /increments/{ID}                       404
GET    /count              /count?fresh=true                      200
GET    /count              /count?after={ID}&timeout=0            504
GET    /count/{name}       /count/visits@1h?last=2                200
GET    /count/{name}       /count/visits@1h?last=all              200
GET    /count/{name}       /count/visits@1h?last=4000             400
DELETE /count              /count                                 200
DELETE /count/{name}       /count/visits                          200
GET    /watch              /watch?x=1                             400
GET    /watch/{name}       /watch/a@b                             400
GET    /counts             /counts?limit=1                        200
GET    /counts             /counts?format=csv                     200
GET    /sum                /sum?last=2&fresh=true&window=1h       200
GET    /count/{name}       /count/u@1h:unique?last=2              200
GET    /counts             /counts?match=u*&by=1                  200
GET    /sum                /sum?match=u&last=2                    200
GET    /time               /time                                  200
GET    /permissions        /permissions                           200
GET    /peers              /peers                                 200
GET    /healthz            /healthz                               200
GET    /readyz             /readyz                                200
GET    /metrics            /metrics                               200
GET    /openapi.json       /openapi.json                          200
"""
BODIES = {
    "/increments": {"visits": 1, "visits@1h": [["2020-01-01T00:00:00Z", 1], ["2999-01", 1]]},
    "/events": {"events": [{"idempotency_key": "a", "amounts": {"u@1h:unique": "a"}}, {}]},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Return a client for a node with a data file and two counters."""
    with run_node(data=str(tmp_path_factory.mktemp("node") / "data")) as node:
        node.post("/increments", json={"visits": 1, "visits@1h": 2})
        yield node


def resolve(item):
    """Return the component that an item refers to, or else the item itself."""
    if "$ref" not in item:
        return item
    kind, name = item["$ref"].removeprefix("#/components/").split("/")
    return DOCUMENT["components"][kind][name]


def list_objects():
    """Return every JSON object in the document, however deeply it is nested."""
    objects = []
    json.loads(OPENAPI, object_hook=objects.append)
    return objects


def test_document_has_the_version_of_the_node(node):
    assert node.get("/openapi.json").json()["info"]["version"] == __version__


def test_serving_the_document_opens_no_file(node, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("pathlib.Path.read_bytes", None)
        response = node.get("/openapi.json")
    assert response.ok


def test_numbers_have_64_bits():
    """Without a format, generated Go and Java clients use 32."""
    for item in list_objects():
        if item.get("type") in ("integer", ["integer", "null"], "number"):
            assert item.get("format") in ("int64", "double"), item


def test_parameters_have_no_defaults():
    """Generated clients would send every default, and `timeout` alone is an error."""
    for parameter in DOCUMENT["components"]["parameters"].values():
        assert "default" not in parameter["schema"], parameter


def test_no_text_ends_a_comment():
    """Generators copy descriptions into /* comments */ without escaping them."""
    assert b"*/" not in OPENAPI


def test_default_server_is_the_proxy_that_served_the_document():
    server = DOCUMENT["servers"][0]["url"]
    resolved = urljoin("https://example.com/counter/openapi.json", server)
    assert resolved == "https://example.com/counter/"


@pytest.mark.heavy
def test_document_is_valid():
    import openapi_spec_validator

    openapi_spec_validator.validate(DOCUMENT)


def test_every_route_with_durable_describes_the_preference_for_a_copy():
    for methods in DOCUMENT["paths"].values():
        for operation in methods.values():
            parameters = map(resolve, operation.get("parameters", []))
            schemas = {item["name"]: item["schema"] for item in parameters}
            if "durable" in schemas:
                assert "acks=2" in schemas["Prefer"]["enum"], operation["operationId"]


def test_every_route_is_described_with_its_parameters():
    described = {}
    for path, methods in DOCUMENT["paths"].items():
        for method, operation in methods.items():
            parameters = map(resolve, operation.get("parameters", []))
            in_query = {item["name"] for item in parameters if item["in"] == "query"}
            described[method.upper(), path] = in_query

    expected = {}
    for route in ROUTES:
        method = route.method
        path = route.path.removesuffix("[/NAME]")
        if path not in ("/", "/peers/ID/forget", "/count_views.js"):  # not for applications
            expected[method, path.replace("ID", "{id}")] = set(route.parameters)
        if "NAME" in route.path:
            expected[method, f"{path}/{{name}}"] = set(route.parameters)
            # Without a name, the path is for the default counter, which has no windows.
            window_parameters = {"at", "member"} if method == "POST" else set(PERIOD_PARAMETERS)
            expected[method, path] -= window_parameters

    assert described == expected


def forbid_other_fields(schema):
    """Return a JSON schema that allows only the fields that it describes."""
    if isinstance(schema, list):
        return [forbid_other_fields(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    strict = {key: forbid_other_fields(value) for key, value in schema.items()}
    if "properties" in schema:
        strict["additionalProperties"] = False
    return strict


def validate(body, schema):
    """Fail unless a body matches a schema and has no other fields."""
    strict = forbid_other_fields({**schema, "components": DOCUMENT["components"]})
    jsonschema.Draft202012Validator(strict).validate(body)


@pytest.mark.parametrize("row", REQUESTS.strip().splitlines())
def test_response_matches_its_schema(node, row):
    method, path, target, status = row.split()
    target = target.replace("{ID}", UNKNOWN_ID)
    lenient = {"Prefer": "handling=lenient"}

    response = node.request(method, target, json=BODIES.get(path), headers=lenient)
    assert response.status_code == int(status)

    responses = DOCUMENT["paths"][path][method.lower()]["responses"]
    description = resolve(responses.get(status, responses["default"]))
    content_type, _, _ = response.headers["Content-Type"].partition(";")
    schema = description["content"][content_type]["schema"]
    if content_type.endswith("json"):
        validate(response.json(), schema)


@pytest.mark.parametrize(
    "name",
    [
        "a/b",
        "a//b",
        "/a",
        "...",
        "a/..",
        ".git",
        "ü@1h",
        "@1h",
        "a@1x",
        "a@13mo",
        "a@1d:400",
        "a@1d:unique",
        "a@:unique",
        "a\nb",
    ],
)
def test_name_schema_matches_validation(node, name):
    schema = jsonschema.Draft202012Validator(DOCUMENT["components"]["schemas"]["Name"])
    response = node.get(f"/count/{quote(name, safe='')}")
    assert response.ok == schema.is_valid(name)


def test_a_node_with_peers_is_described(cluster):
    validate(cluster[0].get("/peers").json(), DOCUMENT["components"]["schemas"]["Peers"])


def test_each_body_has_an_example_that_adds_only_one(node):
    """Without an example, tools such as Postman send random amounts of about 10^15."""
    posts = {path: methods.get("post", {}) for path, methods in DOCUMENT["paths"].items()}
    bodies = {path: post["requestBody"] for path, post in posts.items() if "requestBody" in post}
    for path, body in bodies.items():
        node.post(path, json=body["content"]["application/json"]["example"]).raise_for_status()
    assert node.get("/count/example").json()["count"] == len(bodies)
