"""An HTTP server that keeps what is posted to it; it may be away and come back."""

import json

from unit.hub.servers import WebServer, wait_until


class Receiver(WebServer):
    """`got` has the headers and the body of each request."""

    def __init__(self):
        self.got = []

    def answer(self, request):
        self.got.append((dict(request.headers), request.body))
        request.reply(200, b"thanks")

    @property
    def url(self):
        return f"http://{self.address}/hook"

    def wait_for(self, count=1, *, seconds=20):
        """Return the payloads, once there are so many."""
        wait_until(lambda: len(self.got) >= count, lambda: self.got, seconds)
        return [json.loads(body) for _, body in self.got]
