"""`sampan dashboard` as a process, and a visitor who has opened its address."""

import http.client
import os
import re
from contextlib import closing
from html.parser import HTMLParser
from urllib.parse import urlsplit

from integration.harness import PATIENCE, SAMPAN
from unit.hub.servers import Program

_BLOCKS = {"div", "li", "p", "td", "th", "h1", "h2", "h3", "code", "time", "pre"}


class Served(Program):
    """`address` has the key, `home` is the overview, and `log` has all that the command printed."""

    address = ""
    program = (SAMPAN,)

    def __init__(self, host, folder, **environment):
        self.log = folder / "dashboard.log"
        chosen = {"DOCKER_HOST": host, "DOCKER_CONFIG": str(folder)}
        self._environment = {**os.environ, **chosen, **environment}

    def start(self):
        self.log.write_text("")
        self.launch(*self.program, "dashboard", "--listen", "127.0.0.1:0", env=self._environment)
        self.address = self.answers()[0]
        self._url = urlsplit(self.address)
        self.port = self._url.port
        self.entry = f"/?{self._url.query}"
        headers = self.ask(self.entry)[1]
        self.place = headers["Location"]
        self.cookie = headers["Set-Cookie"].partition(";")[0]
        self.home = f"http://{self._url.netloc}{self.place}"

    def answers(self):
        return re.search(r"http://\S+key=\S+(?=\n)", self.log.read_text())

    def ask(self, target, method="GET", **headers):
        """Return status, headers and text of a request that has only the given headers."""
        with closing(http.client.HTTPConnection(self._url.netloc, timeout=60 * PATIENCE)) as link:
            link.request(method, target, headers=headers)
            answer = link.getresponse()
            return answer.status, answer.headers, answer.read().decode()

    def get(self, path=""):
        """Return the status and the HTML of a page."""
        return self.ask(self.place + path, Cookie=self.cookie)[::2]

    def read(self, path="", status=200):
        """Return a page's text, with single spaces."""
        actual_status, html = self.get(path)
        words = []
        parser = HTMLParser()
        parser.handle_data = words.append
        parser.handle_endtag = lambda tag: words.append(" " * (tag in _BLOCKS))
        parser.feed(html)
        text = " ".join("".join(words).split())
        assert actual_status == status, text
        return text
