"""Count page views in Django on uvicorn, and send the last ones when the server stops.

    pip install requests ./client django uvicorn
    python counter_server.py &
    uvicorn --app-dir examples django_asgi:application &
    curl localhost:8000/

A buffer normally sends its remaining counts when Python exits. But after SIGTERM, uvicorn ends the
process without running Python's exit hooks. It announces the shutdown only through ASGI's lifespan
protocol, which Django does not implement. So copy the last part of this file to your asgi.py.

Set COUNTER_SERVERS to use nodes other than localhost:8080.
"""

from counter_client import Counters
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

views = Counters().buffer()


# This part stands in for your project's views, URLs and settings.


def home(request: HttpRequest) -> HttpResponse:
    views.add("views/home@1d")
    return HttpResponse("Hello!\n")


urlpatterns = [path("", home)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["localhost", "127.0.0.1"])


# This part belongs in asgi.py, which has to import the same `views` that your application adds to.

django_application = get_asgi_application()


async def application(scope, receive, send) -> None:
    """Pass each request to Django, and close the buffer at the end of the server's lifespan."""
    if scope["type"] != "lifespan":
        await django_application(scope, receive, send)
        return

    await receive()  # lifespan.startup
    await send({"type": "lifespan.startup.complete"})
    await receive()  # lifespan.shutdown, once the last request has been served
    views.close()
    await send({"type": "lifespan.shutdown.complete"})
