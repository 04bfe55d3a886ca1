"""`sampan dashboard` as a process, and a visitor who has opened its address."""

import os
import re
import urllib.error
import urllib.request
from html.parser import HTMLParser

from integration.harness import PATIENCE, SAMPAN
from unit.hub.servers import Program

_BLOCKS = {"div", "li", "p", "td", "th", "h1", "h2", "h3", "code", "time", "pre"}


class Served(Program):
    """`address` has the key, `home` is the overview, and `log` has all that the command printed."""

    address, program = "", (SAMPAN,)

    def __init__(self, host, folder, **environment):
        self.log = folder / "dashboard.log"
        chosen = {"DOCKER_HOST": host, "DOCKER_CONFIG": str(folder)}
        self._environment = {**os.environ, **chosen, **environment}

    def start(self):
        self.log.write_text("")
        self.launch(*self.program, "dashboard", "--listen", "127.0.0.1:0", env=self._environment)
        self.address = self.answers()[0]
        cookies = urllib.request.HTTPCookieProcessor()
        self._opener = urllib.request.build_opener(cookies, urllib.request.ProxyHandler({}))
        self.home = self._open(self.address)[2]
        self.cookie = next(f"{one.name}={one.value}" for one in cookies.cookiejar)

    def answers(self):
        return re.search(r"http://\S+key=\S+(?=\n)", self.log.read_text())

    def _open(self, url):
        try:
            answer = self._opener.open(url, timeout=60 * PATIENCE)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.status, answer.read().decode(), answer.url

    def get(self, path=""):
        """Return the status and the HTML of a page."""
        return self._open(self.home + path)[:2]

    def read(self, path="", status=200):
        """Return a page's text, with single spaces."""
        found, html = self.get(path)
        words = []
        parser = HTMLParser()
        parser.handle_data = words.append
        parser.handle_endtag = lambda tag: words.append(" " * (tag in _BLOCKS))
        parser.feed(html)
        text = " ".join("".join(words).split())
        assert found == status, text
        return text
