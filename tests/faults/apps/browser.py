"""An HTTPS client with cookies on the visitor's machine."""

import json
from contextlib import closing
from http.cookies import SimpleCookie
from urllib.parse import urlencode, urlsplit

from integration.harness import PATIENCE

_TIMEOUT_S = 120 * PATIENCE  # longer than the proxy holds a request
_BOUNDARY = "boundary-7d1c"


class UnexpectedStatus(Exception):
    def __init__(self, method, url, status, text):
        super().__init__(f"{method} {url}: HTTP {status}: {' '.join(text.split())[:200]}")
        self.status = status


class Browser:
    """Keeps its cookies when `server` is replaced. Does not follow redirects."""

    def __init__(self, server, domain):
        self.server = server
        self.domain = domain
        self.cookies = {}

    def get(self, url, *, headers=None, expect=200):
        return self._request("GET", url, None, headers or {}, expect)

    def get_json(self, url):
        return json.loads(self.get(url))

    def post_form(self, url, fields, *, expect=200):
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        return self._request("POST", url, urlencode(fields), headers, expect)

    def post(self, url, body, *, headers, expect):
        return self._request("POST", url, body, headers, expect)

    def upload(self, url, field, name, *, headers, expect=200):
        """Upload the file NAME.txt, whose content is its name; return the JSON response."""
        lines = [
            f"--{_BOUNDARY}",
            f'Content-Disposition: form-data; name="{field}"; filename="{name}.txt"',
            "Content-Type: text/plain",
            "",
            name,
            f"--{_BOUNDARY}--",
            "",
        ]
        headers = {"Content-Type": f"multipart/form-data; boundary={_BOUNDARY}", **headers}
        return json.loads(self._request("POST", url, "\r\n".join(lines), headers, expect))

    def _request(self, method, url, body, headers, expect):
        """Return the response's text. Raises UnexpectedStatus, OSError or HTTPException."""
        target = urlsplit(url)._replace(scheme="", netloc="").geturl()
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        headers = {"Cookie": cookies, "Origin": f"https://{self.domain}", **headers}
        with closing(self.server.connect(self.domain)) as connection:
            connection.sock.settimeout(_TIMEOUT_S)
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        for header in response.headers.get_all("Set-Cookie", []):
            for name, cookie in SimpleCookie(header.partition(";")[0]).items():
                self.cookies[name] = cookie.coded_value
        if response.status != expect:
            raise UnexpectedStatus(method, url, response.status, text)
        return text
