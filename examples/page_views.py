"""Count page views per day in Flask without slowing down requests.

    pip install requests ./client flask
    python counter_server.py &
    flask --app examples/page_views run &
    curl localhost:5000/blog/hello/
    curl localhost:5000/stats

Set COUNTER_SERVERS to use nodes other than localhost:8080.
"""

from counter_client import Counters, escape_name
from flask import Flask, Response, request

DAILY = "@1d"  # one count per day

app = Flask(__name__)
counters = Counters()
views = counters.buffer()


@app.after_request
def count_view(response: Response) -> Response:
    # Counting 404s would let any crawler create counters.
    if request.endpoint == "page" and response.status_code == 200:
        path = request.path.strip("/")  # /page and /page/ are one page, as in count_views.js
        views.add(escape_name(f"views/{path}") + DAILY)
    return response


@app.get("/stats")
def stats() -> dict[str, object]:
    """Return the last seven days' total and their ten most viewed pages."""
    views.flush()  # this worker's latest views; the other workers send theirs within a second
    top = counters.top("views/", limit=10, last=7, fresh="active")
    return {
        "total": counters.sum("views/", last=7, fresh="active").total,
        "pages": {name.removeprefix("views").removesuffix(DAILY): count for name, count in top},
    }


@app.get("/")
@app.get("/blog/<path:slug>")
def page(slug: str = "home") -> dict[str, str]:
    """Stand in for your site's pages."""
    return {"page": slug}
