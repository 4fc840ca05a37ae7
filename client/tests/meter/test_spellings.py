"""A `Meter` never overlooks the usage that a service in another language has encoded its way."""

import json
import re
from datetime import UTC, datetime
from urllib.parse import quote, quote_plus

import pytest
from counter_client import Meter, escape_segment
from counter_client.meter.spellings import list_other_beginnings

from tests.helpers import PROGRAM, run_program

NOW = datetime.now(UTC)
READS_OF_ONE_CUSTOMER = {
    "usage": lambda meter, customer: meter.usage(customer, at=NOW),
    "balance": lambda meter, customer: meter.balance(customer),
    "spend_credit": lambda meter, customer: meter.spend_credit("order", customer, 0, time=NOW),
}


@pytest.fixture
def counters(counter_node, connect):
    return connect(counter_node)


@pytest.fixture
def meter(counters):
    return Meter(counters, "tokens", dimensions=["model"], durable=False)


def record_as(counters, customer, model="small"):
    """Record 100 tokens as another service would, with names that it has already encoded."""
    counters.increment_many(
        {
            f"tokens/{customer}/{model}@1mo": 100,
            f"meters/{customer}/tokens@1mo": 100,
            f"credit/{customer}/balance": -100,
            f"users/{customer}/tokens@1mo:unique": "alice",
        }
    )


def test_a_read_of_one_customer_fails_if_another_spelling_has_usage(meter, counters):
    spellings = {
        "org:7": "org%3A7",
        "ann+shop@example.org": quote("ann+shop@example.org"),
        "Bolt Ltd": quote("Bolt Ltd"),
        "Zoë Ltd": quote_plus("Zoë Ltd"),
        "Zoë": quote("Zoë"),
        "a/b": "a%2fb",
        "it's (new)": "it's%20(new)",
    }
    for customer, spelling in spellings.items():
        record_as(counters, spelling)
        for read in READS_OF_ONE_CUSTOMER.values():
            with pytest.raises(ValueError, match=re.escape(f"/{spelling}/")):
                read(meter, customer)


def test_a_similar_customer_is_not_taken_for_another_spelling(meter, counters):
    record_as(counters, "org%3A8")
    meter.record("event-1", "org:7", 5, time=NOW, dimensions={"model": "small"}, cost=5)
    assert meter.usage("org:7", at=NOW) == {("org:7", "small"): 5}
    assert meter.balance("org:7") == -5


def test_a_customer_that_needs_no_encoding_or_only_the_usual_one_costs_no_search():
    assert list_other_beginnings("acme-7") == list_other_beginnings("ann@example.org") == []
    assert list_other_beginnings("org/7") == ["org%2f"]


def test_an_invoice_is_right_with_one_spelling_and_fails_with_two(meter, counters):
    record_as(counters, "Bolt%20Ltd")
    assert meter.usage(at=NOW) == {("Bolt Ltd", "small"): 100}
    assert meter.active_users(at=NOW) == {"Bolt Ltd": 1}

    record_as(counters, "Bolt Ltd")
    with pytest.raises(ValueError, match="spells the customer"):
        meter.usage(at=NOW)
    with pytest.raises(ValueError, match="spells the customer"):
        meter.late_usage({}, at=NOW)
    with pytest.raises(ValueError, match="spells the customer"):
        meter.active_users(at=NOW)


def test_a_customer_with_a_plus_does_not_stop_the_one_with_a_space(meter, caplog):
    for customer, amount in ("Bolt Ltd", 20), ("Bolt+Ltd", 300):
        meter.record("event-1", customer, amount, time=NOW, dimensions={"model": "a"}, user="ann")
        meter.add_credit("payment-1", customer, amount, time=NOW)

    assert meter.usage(at=NOW) == {("Bolt Ltd", "a"): 20, ("Bolt+Ltd", "a"): 300}
    assert meter.usage("Bolt Ltd", at=NOW) == {("Bolt Ltd", "a"): 20}
    assert meter.active_users(at=NOW) == {"Bolt Ltd": 1, "Bolt+Ltd": 1}
    assert meter.spend_credit("order-1", "Bolt Ltd", 5, time=NOW) == 15
    assert "tokens/Bolt+Ltd/a@1mo is not counted for the customer Bolt Ltd" in caplog.text


def test_the_spellings_of_a_dimension_are_added_up(meter, counters):
    record_as(counters, "acme", model="tiny:8b")
    record_as(counters, "acme", model="tiny%3A8b")
    assert meter.usage(at=NOW) == {("acme", "tiny:8b"): 200}


def test_erasing_a_customer_erases_every_spelling(meter, counters):
    for spelling in "org:7", "org%3A7", "org%3A8":
        record_as(counters, spelling)
    meter.erase_customer("org:7")
    assert {name.split("/")[1] for name, _ in counters.counts()} == {"org%3A8"}


def test_erasing_a_customer_names_a_spelling_that_may_be_another_customer(meter, counters, caplog):
    record_as(counters, "Bolt+Ltd")
    meter.erase_customer("Bolt Ltd")
    assert "meters/Bolt+Ltd/" in caplog.text
    assert meter.balance("Bolt+Ltd") == -100


def test_the_encoder_of_the_javascript_example_agrees_with_the_client():
    example = PROGRAM.parent / "examples/billing.mjs"
    texts = ["", ".", "..", "...", "a/./b", "../a", "100%", "a%2Fb", "ann@example.org", "語 🙂"]
    texts += [f"a{chr(code)}" for code in [*range(256), 0x2028, 0x2029]]
    script = f"""
        import {{ encodeSegment }} from "{example.as_uri()}";
        console.log(JSON.stringify({json.dumps(texts)}.map(encodeSegment)));
    """
    output = run_program("node", "--input-type=module", "-e", script, encoding="utf-8")
    assert json.loads(output) == [escape_segment(text) for text in texts]


def test_a_dimension_that_is_not_utf8_blocks_no_invoice(counters, meter):
    meter.record(1, "bolt", 5, time=NOW, dimensions={"model": "large"})
    counters.increment("tokens/acme/caf%E9@1mo")  # "café" from an encoder for Latin-1
    assert meter.usage(at=NOW) == {("acme", "caf%E9"): 1, ("bolt", "large"): 5}


def test_a_customer_that_is_not_utf8_is_named(counters, meter):
    meter.record(1, "bolt", 5, time=NOW, dimensions={"model": "large"})
    counters.increment("tokens/caf%E9/large@1mo")
    with pytest.raises(ValueError, match="tokens/caf%E9/large@1mo does not spell its customer"):
        meter.usage(at=NOW)
    assert meter.usage("bolt", at=NOW) == {("bolt", "large"): 5}
