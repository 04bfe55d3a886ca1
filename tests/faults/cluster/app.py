"""A WSGI application that journals each request's arrival, and answers `VERSION NODE CLIENT`.

It answers only 500 if its version is "broken", or while the file /journal/outage exists.
"""

import os
import time
from pathlib import Path

VERSION = Path("/version").read_text().strip()
NODE = os.environ["NODE"]
JOURNAL = Path("/journal")

time.sleep(1)  # with --preload, gunicorn listens only afterwards


def application(request, respond):
    request["wsgi.input"].read()
    if request_id := request.get("HTTP_X_REQUEST_ID"):
        with (JOURNAL / "arrivals").open("a") as arrivals:
            arrivals.write(f"{request_id} {NODE}\n")
    time.sleep(float(request["QUERY_STRING"] or 0))
    is_failing = VERSION == "broken" or (JOURNAL / "outage").exists()
    body = f"{VERSION} {NODE} {request.get('HTTP_X_FORWARDED_FOR')}".encode()
    respond("500 Error" if is_failing else "200 OK", [("Content-Length", str(len(body)))])
    return [body]
