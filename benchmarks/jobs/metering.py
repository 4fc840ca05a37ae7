"""Jobs that record usage and read it for an invoice. Every event waits for the data file."""

from typing import NamedTuple

from counter_client import Event, Meter

from . import data
from .interfaces import Client, Http
from .trial import Trial, check, job

MODELS = ["small", "large", "embedding", "vision"]
EVENTS_PER_REQUEST = 100


class Call(NamedTuple):
    """A call to a language model, which is to be billed."""

    id: str
    customer: str
    model: str
    tokens: int


@job({Http: 1000}, "events")
def events(trial: Trial) -> None:
    """POST /events, with 100 events of one counter each."""
    caller = trial.start(data_files=True)
    calls = make_calls(trial.size)
    increments = [(f"tokens/{call.customer}/{call.model}@1mo", call.tokens) for call in calls]
    bodies = [
        {"idempotency_key": call.id, "amounts": {name: amount}}
        for call, (name, amount) in zip(calls, increments, strict=True)
    ]

    def send_all() -> None:
        for batch in data.chunks(bodies, EVENTS_PER_REQUEST):
            caller.send("POST", "/events", {"events": batch}, durable=True)

    trial.measure(send_all)
    check(caller.counts("tokens/"), data.totals(increments))


@job({Client: 50}, "events")
def meter_record(trial: Trial) -> None:
    """Meter.record()."""
    meter, calls = start_meter(trial), make_calls(trial.size)

    def record(event_id: str, customer: str, model: str, tokens: int) -> None:
        meter.record(event_id, customer, tokens, time=data.NOW, dimensions={"model": model})

    trial.measure_each(record, calls)
    check(meter.usage(at=data.NOW), usage_of(calls))


@job({Client: 1000}, "events")
def meter_record_many(trial: Trial) -> None:
    """Meter.record_many()."""
    meter, calls = start_meter(trial), make_calls(trial.size)
    trial.measure(lambda: meter.record_many(map(to_event, calls)))
    check(meter.usage(at=data.NOW), usage_of(calls))


@job({Client: 1000}, "events")
def meter_usage(trial: Trial) -> None:
    """Meter.usage() of all customers."""
    meter, calls = start_meter(trial), make_calls(trial.size)
    meter.record_many(map(to_event, calls))
    check(trial.measure(lambda: meter.usage(at=data.NOW), repeat=3), usage_of(calls))


def start_meter(trial: Trial) -> Meter:
    return Meter(trial.start(data_files=True).counters, "tokens", dimensions=["model"])


def make_calls(count: int) -> list[Call]:
    ids = [f"call-{number}" for number in range(count)]
    customers = data.popular(data.slugs(count, "customers"), count)
    models = reversed(data.popular(MODELS, count))  # so that they do not depend on the customer
    return list(map(Call, ids, customers, models, data.amounts(count), strict=True))


def to_event(call: Call) -> Event:
    dimensions = {"model": call.model}
    return Event(call.id, call.customer, call.tokens, time=data.NOW, dimensions=dimensions)


def usage_of(calls: list[Call]) -> dict[tuple[str, str], int]:
    return data.totals(((call.customer, call.model), call.tokens) for call in calls)
