"""Inspects and repairs the cluster's membership."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

from .results import Cluster
from .transport.node import Outcome, Request, Response
from .transport.router import Router, to_error


def compare_views(responses: Sequence[Response]) -> Cluster:
    """Collect the nodes' responses to `GET /peers`, and describe where they disagree.

    A node that responds at several URLs, such as its own and a proxy's, is listed under the first.
    """
    views: dict[str, Mapping[str, Any]] = {}
    urls_by_id: dict[str, str] = {}
    for response in responses:
        if response.outcome is Outcome.OK:
            node_id = response.json["self"]["id"]
            if node_id not in urls_by_id:
                urls_by_id[node_id] = response.node.url
                views[response.node.url] = response.json
    problems = [
        f"{response.node.url} is not responding: {response.detail}"
        for response in responses
        if response.outcome is not Outcome.OK and response.node.id not in urls_by_id
    ]
    for url, view in views.items():
        for peer in view["peers"]:
            if peer["state"] != "active":
                problems.append(f"{url} cannot reach {peer['address']}")
        known_ids = {member["id"] for member in (view["self"], *view["peers"])}
        for node_id in urls_by_id.keys() - known_ids:
            problems.append(f"{url} has not discovered {urls_by_id[node_id]}")
    return Cluster(views, problems)


def forget(router: Router, cluster: Cluster, address: str) -> None:
    """Make every node that has a dead peer at HOST:PORT forget it.

    Nodes tell each other, but asking each one means that all have forgotten it on return.
    """
    dead = [
        (url, peer)
        for url, view in cluster.nodes.items()
        for peer in view["peers"]
        if peer["state"] != "active"
    ]
    matches = [(url, peer["id"]) for url, peer in dead if peer["address"] == address]
    if not matches:
        addresses = ", ".join(sorted({peer["address"] for _, peer in dead})) or "none"
        raise ValueError(f"no dead peer has the address {address}; dead peers: {addresses}")
    for url, peer_id in matches:
        request = Request("POST", f"/peers/{peer_id}/forget")
        response = router.probe(url, request)
        # 404 means that the node has just heard the news from another one.
        if response.status not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
            raise to_error(request, [response])
