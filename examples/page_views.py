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

DAILY = "@1d"  # This suffix gives a counter one count per day.

app = Flask(__name__)
counters = Counters()
views = counters.buffer()


@app.after_request
def count_view(response: Response) -> Response:
    """Count each page that was served. Counting 404s would let any crawler create counters."""
    if request.endpoint == "page" and response.status_code == 200:
        path = request.path.strip("/")  # As in count_views.js, /page and /page/ are the same page.
        views.add(escape_name(f"views/{path}") + DAILY)
    return response


@app.get("/stats")
def stats() -> dict[str, object]:
    """Return the total views and the ten most viewed pages of the last seven days."""
    # Send this worker's latest views. The other workers send their views within a second.
    views.flush()

    views_by_path = {}
    for name, count in counters.top("views/", limit=10, last=7, fresh="active"):
        path = name.removeprefix("views").removesuffix(DAILY)
        views_by_path[path] = count

    week = counters.sum("views/", last=7, fresh="active")
    return {"total": week.total, "pages": views_by_path}


@app.get("/")
@app.get("/blog/<path:slug>")
def page(slug: str = "home") -> dict[str, str]:
    """Stand in for your site's pages."""
    return {"page": slug}
