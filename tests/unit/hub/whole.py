"""The whole hub in this process, with accounts; tools and browsers as plain HTTP clients of it."""

import base64
import json
import re
from contextlib import AsyncExitStack
from http.cookies import SimpleCookie
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlencode

from argon2 import PasswordHasher

from sampan.hub.accounts import users
from sampan.hub.config import HubConfig
from sampan.hub.web.pages import Pages
from sampan.hub.wiring import Hub
from unit.hub.running import CONFIG, LAYER, MANIFEST, Answer, HubThread, descriptor, digest_of

PASSWORD = "ahoy-ahoy-7"
# what a password costs is for the tests of passwords alone
CHEAP = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1)
PAGES = Pages()  # templates are compiled once for all hubs


def basic(name: str, secret: str = PASSWORD) -> str:
    return "Basic " + base64.b64encode(f"{name}:{secret}".encode()).decode()


class WholeHub(HubThread):
    """A hub with the accounts named in `users` and an administrator `admin`, if given. Pushes are
    public unless the settings say otherwise.
    """

    def __init__(self, root: Path, users: str = "", admin: str = "", **settings) -> None:
        self.root, self._users, self._admin = root, users, admin
        settings.setdefault("public_by_default", not settings.get("private_by_default"))
        self._config = HubConfig(root=root, gc_interval_s=0, **settings)

    def __enter__(self):
        super().__enter__()
        for name in f"{self._admin} {self._users}".split():
            self.user(name, admin=name == self._admin)
        return self

    async def _serve(self) -> None:
        async with AsyncExitStack() as stack:
            with (
                patch("sampan.hub.accounts.passwords.PasswordHasher", lambda: CHEAP),
                patch("sampan.hub.web.routes.Pages", lambda: PAGES),
            ):
                hub = await stack.enter_async_context(Hub(self._config))
                await hub.complete()
            self.services = hub.extras and hub.extras.services
            await self._listen(hub.application)

    @property
    def database(self):
        return self.services.database

    def user(self, name: str, *, admin: bool = False) -> None:
        hashed = self.services.passwords.hash(PASSWORD)
        self.database.write_now(
            lambda connection: users.create(connection, name, password_hash=hashed, is_admin=admin)
        )

    def token(self, scope: str = "", *, who: str = "", secret: str = PASSWORD) -> str:
        """A registry token's Authorization header."""
        headers = {"Authorization": basic(who, secret)} if who else {}
        query = urlencode([("service", "sampan-hub"), *(("scope", s) for s in scope.split())])
        answer = self.call("GET", f"/token?{query}", **headers)
        assert answer.status == 200, answer.body
        return "Bearer " + answer.json["token"]

    def push(self, name: str, tag: str, *, who: str, layer: bytes = b"layer") -> tuple[str, str]:
        """The digests of the manifest and the layer."""
        header = self.token(f"repository:{name}:pull,push", who=who)
        config = json.dumps({"os": "linux", "architecture": "arm64"}).encode()
        for blob in (config, layer):
            path = f"/v2/{name}/blobs/uploads/?digest={digest_of(blob)}"
            answer = self.call("POST", path, blob, Authorization=header)
            assert answer.status == 201, answer.body
        manifest = json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "config": descriptor(config, CONFIG),
                "layers": [descriptor(layer, LAYER)],
            }
        ).encode()
        answer = self.call(
            "PUT",
            f"/v2/{name}/manifests/{tag}",
            manifest,
            Authorization=header,
            Content_Type=MANIFEST,
        )
        assert answer.status == 201, answer.body
        return digest_of(manifest), digest_of(layer)


class Tool:
    """A program that uses the HTTP API; `header` is its Authorization."""

    def __init__(self, hub: WholeHub, name: str = "", secret: str = PASSWORD) -> None:
        self.hub, self.header = hub, ""
        if name:
            answer = self.call("POST", "/v2/users/login", username=name, password=secret)
            assert answer.status == 200, answer.body
            self.header = "JWT " + answer.json["token"]

    def call(self, method: str, path: str, /, **body) -> Answer:
        headers = {"Authorization": self.header} if self.header else {}
        content = json.dumps(body).encode() if body else None
        return self.hub.call(method, path, content, **headers)


class Visitor:
    """A browser without scripts: cookies, forms with their hidden fields, redirects."""

    def __init__(self, hub: WholeHub, name: str = "") -> None:
        self.hub, self.cookies, self.page, self.path = hub, {}, "", "/"
        if name:
            self.submit("/login", name=name, password=PASSWORD)
            assert "sampan_session" in self.cookies

    def _call(self, method: str, path: str, body: bytes | None = None, **headers) -> Answer:
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        answer = self.hub.call(method, path, body, Cookie=cookie, **headers)
        for line in answer.headers.get_all("Set-Cookie") or []:
            for name, morsel in SimpleCookie(line).items():
                if morsel["max-age"] == "0":
                    self.cookies.pop(name, None)
                else:
                    self.cookies[name] = morsel.value
        self.page, self.path = answer.body.decode(errors="replace"), path
        return answer

    def open(self, path: str) -> Answer:
        return self._call("GET", path)

    @property
    def form_token(self) -> str:
        found = re.search(r'name="form_token" value="([0-9a-f]+)"', self.page)
        assert found, self.page
        return found[1]

    def send(self, path: str, /, *, follow: bool = True, **fields) -> Answer:
        """Post a form of the page that is open, and follow the redirect."""
        body = urlencode({"form_token": self.form_token, **fields}, doseq=True).encode()
        kind = "application/x-www-form-urlencoded"
        answer = self._call("POST", path, body, Content_Type=kind)
        if follow and answer.status == 303:
            return self.open(answer.headers["Location"])
        return answer

    def submit(self, path: str, /, **fields) -> Answer:
        """Open the page and post its form, which has the same path."""
        self.open(path)
        return self.send(path, **fields)
