"""A visitor of a site: keeps its cookies, fills in its forms."""

import json
import re
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, build_opener

WITHIN_S = 90


class Browser:
    def __init__(self, port: int, language: str = "en", *, host: str = "127.0.0.1") -> None:
        self._base = f"http://{host}:{port}"
        self._opener = build_opener(HTTPCookieProcessor())
        self._opener.addheaders = [("Accept-Language", language)]

    def get(self, path: str, body: bytes | None = None) -> str:
        with self._opener.open(self._base + path, body, timeout=20) as answer:
            return answer.read().decode()

    def json(self, path: str) -> Any:
        return json.loads(self.get(path))

    def submit(self, path: str, *, page: str = "", **fields: str) -> str:
        """Post a form, with the secret that the page with the form has hidden in it, if any."""
        form = self.get(page or path)
        fields.update(re.findall('name="(csrf_token|form_token)"[^>]*value="([^"]+)"', form)[:1])
        return self.get(path, urlencode(fields).encode())


def await_site(port: int, words: Callable[[], str], *, host="127.0.0.1", path="/") -> None:
    """Wait until the site answers; `words` are what its containers said, for when it doesn't."""
    deadline = time.monotonic() + WITHIN_S
    while time.monotonic() < deadline:
        with suppress(OSError):  # refused, reset, no HTTP yet
            Browser(port, host=host).get(path)
            return
        time.sleep(0.2)
    raise AssertionError(f"the site doesn't answer\n{words()}")


def poll(ask: Callable[[], str], wanted: str) -> str:
    """Ask until the answer has the words."""
    deadline = time.monotonic() + WITHIN_S
    while wanted not in (answer := ask()):
        assert time.monotonic() < deadline, f"{wanted!r} never came\n{answer[-4000:]}"
        time.sleep(0.2)
    return answer


def sign_in(port: int, name: str, *, register: bool = False) -> Browser:
    """Return the browser of a user of the microblog, who may have to register first."""
    browser = Browser(port)
    if register:
        who = {"username": name, "email": f"{name}@example.com"}
        browser.submit("/auth/register", **who, password="pw", password2="pw")
    assert f"Hi, {name}!" in browser.submit("/auth/login", username=name, password="pw")
    return browser
