"""Public writes: increments from untrusted callers, such as browsers that report page views.

These callers have the `count` permission instead of `write`. It lets them add 1 to a counter, or
add one member (such as a visitor's id) to a unique counter. An operator grants it in --token-file,
where "-" in place of a token means everyone:

    count - views/@1d       Anyone may add 1 to views/home@1d, views/about@1d, and so on.

Untrusted callers can invent any number of names, so they may fill only part of a node's memory; see
store/capacity.py. Beyond that, an increment that needs more memory is redirected to an *overflow
counter*, here views/(other)@1d. The name of the page is lost, but the view still counts toward the
total, unless the node is so full that it rejects that write too.
"""

from dataclasses import replace
from importlib import resources

from counter.api.router import Request
from counter.api.writing import idempotency, preconditions, writes
from counter.errors import Rejected
from counter.http.exchange import Response
from counter.model.names import Name, parse_name, suffix_of
from counter.node.access import Grant
from counter.node.node import Node
from counter.store.operations import Write

# A separate allowlist, so that a new parameter of POST /increment does not become public too.
PUBLIC_PARAMETERS = {"member"}
OVERFLOW = "(other)"
SCRIPT = (resources.files("counter.api") / "count_views.js").read_bytes()


def increment_if_permitted(node: Node, request: Request) -> Response:
    """POST /increment[/NAME] without the `write` permission: add 1, or add one member."""
    overflow = _find_overflow(request.grant, request.name)
    if overflow is None:
        raise _explain_denial(request.grant, request.name)
    if _has_options(request):
        raise request.grant.denial(f"give an amount or other options for {request.name.text}")

    entry = writes.parse_entry(request.name, request.query, at=None, body=request.http.body)
    # Adding a member to a unique counter is already idempotent, and so needs no idempotency key.
    key = None if entry.member else idempotency.parse_public_key(request)
    write = Write([entry], idempotency_key=key, is_public=True)
    preconditions.admit(node, write)

    now = node.clock.time()
    if key and key.sent_at:
        # If this caller-supplied time were in the future, the key would outlast its TTL.
        key.sent_at = min(key.sent_at, now)

    try:
        result = node.replicator.commit(write, now=now)
    except Rejected as rejected:
        if not rejected.is_at_limit:
            raise
        # Count it in the overflow counter. The server chose that name, so this write is not marked
        # as public, and may use the node's whole capacity.
        write = Write([replace(entry, name=overflow)], idempotency_key=key)
        result = node.replicator.commit(write, now=now)
        node.monitor.record_rejection(rejected)  # The operator should know that the node is full.

    return writes.respond(request, write, result, confirmation=None)


def show_script(node: Node, request: Request) -> Response:
    """GET /count_views.js: return the script with which a page counts its views."""
    return Response(
        SCRIPT,
        content_type="text/javascript; charset=utf-8",
        cache_control="public, max-age=86400",
        headers={
            "Vary": "Origin",  # The CORS headers differ from site to site.
            "Cross-Origin-Resource-Policy": "cross-origin",  # for sites with `require-corp`
        },
    )


def _find_overflow(grant: Grant, name: Name) -> Name | None:
    """Return the overflow counter for a name, or None if no `count` permission covers the name."""
    for rule in grant.count:
        if rule.covers(name) and name.suffix == suffix_of(rule.suffix):
            # For the whole name `views`, the first is views/, so the rule covers this counter too.
            return parse_name(f"{rule.plain_prefixes[0]}{OVERFLOW}{rule.suffix}")
    return None


def _explain_denial(grant: Grant, name: Name) -> Rejected:
    """Return the error for a name that no permission covers, with the prefix that would."""
    denial = grant.denial(f"increment {name.text}")
    for rule in grant.count:
        if rule.covers(name):
            _, at_sign, suffix = name.counter.partition("@")
            advice = (
                f"the count permission for {rule.prefix}{rule.suffix} covers only one kind of"
                " window, and this counter needs one with the prefix"
                f" {rule.prefix}{at_sign}{suffix}"
            )
            return Rejected(denial.reason, denial.detail, advice=advice)
    return denial


def _has_options(request: Request) -> bool:
    """Return whether an increment asks for more than adding 1, or than adding one member."""
    has_parameters = not PUBLIC_PARAMETERS.issuperset(request.query)
    has_amount_in_body = bool(request.http.body) and not request.name.kind.takes_members
    return has_parameters or has_amount_in_body
