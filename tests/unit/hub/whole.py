"""The whole hub in this process, with accounts; tools and browsers as plain HTTP clients of it."""

import json
import re
from contextlib import contextmanager
from http.cookies import SimpleCookie
from pathlib import Path
from urllib.parse import urlencode

from sampan.hub.accounts import organisations, teams, users
from sampan.hub.accounts.permissions import OrgRole
from sampan.hub.v2.repositories import get_id
from sampan.hub.web.pages import PageRenderer
from unit.hub.running import CHEAP, PASSWORD, Answer, HubThread, Methods, basic

__all__ = ["PASSWORD", "Tool", "Visitor", "WholeHub", "basic"]
PAGES = PageRenderer()  # templates are compiled once for all hubs


class WholeHub(HubThread):
    """A hub with the accounts named in `users` and an administrator `admin`, if given. Pushes are
    public unless the settings say otherwise.
    """

    def __init__(self, root: Path, users: str = "", admin: str = "", **settings) -> None:
        self._users = users
        self._admin = admin
        settings.setdefault("public_by_default", not settings.get("private_by_default"))
        replaced = {"accounts.passwords.PasswordHasher": CHEAP, "web.routes.PageRenderer": PAGES}
        super().__init__(root, replaced, **settings)

    def start(self):
        super().start()
        for name in f"{self._admin} {self._users}".split():
            self.user(name, admin=name == self._admin)

    def user(self, name: str, *, admin: bool = False) -> None:
        self.write(users.create, name, password_hash=CHEAP.hash(PASSWORD), is_admin=admin)

    def account(self, name: str):
        return self.read(users.get, name)

    def organise(self, name: str, owner: str, **roles: str):
        """Make an organisation, whose members have the given roles."""
        made = self.write(organisations.create, name, owner=self.account(owner))
        for member, role in roles.items():
            self.write(organisations.set_member, made, self.account(member), OrgRole(role))
        return made

    def share(self, path: str, who: str, role) -> None:
        self.write(teams.set_collaborator, self.read(get_id, path), self.account(who), role)

    def prefer_private(self, name: str) -> None:
        profile = {"full_name": "", "email": "", "private_by_default": True}
        self.write(users.set_profile, self.account(name).id, **profile)

    def find_realm(self, **headers) -> str:
        """Return the address at which a client is told to get its tokens."""
        return self.get("/v2/", **headers).headers["WWW-Authenticate"].split('"')[1]

    def knock(self, name: str, secret: str = PASSWORD, path: str = "/token") -> Answer:
        return self.get(path, Authorization=basic(name, secret))


class Tool(Methods):
    """A program that uses the HTTP API; `header` is its Authorization."""

    def __init__(self, hub: WholeHub, name: str = "", secret: str = PASSWORD) -> None:
        self.hub = hub
        self.header = ""
        if name:
            answer = self.post("/v2/users/login", username=name, password=secret)
            assert answer.status == 200, answer.body
            self.header = "JWT " + answer.json["token"]

    def call(self, method: str, path: str, /, **body) -> Answer:
        headers = {"Authorization": self.header} if self.header else {}
        content = json.dumps(body).encode() if body else None
        return self.hub.call(method, path, content, **headers)

    def make_token(self, scope: str, label: str = "x", **more) -> Answer:
        return self.post("/v2/access-tokens", token_label=label, scopes=[scope], **more)

    def add_webhook(self, repository: str, name: str, url: str, **more) -> Answer:
        path = f"/v2/repositories/{repository}/webhook_pipeline/"
        hooks = [{"hook_url": url}]
        return self.post(path, name=name, webhooks=hooks, **more)


class Visitor:
    """A browser without scripts: cookies, forms with their hidden fields, redirects."""

    def __init__(self, hub: WholeHub, name: str = "") -> None:
        self.hub = hub
        self.cookies = {}
        self.page = ""
        self.path = "/"
        if name:
            self.submit("/login", name=name, password=PASSWORD)
            assert "sampan_session" in self.cookies

    @property
    def cookie(self) -> str:
        return "; ".join(f"{name}={value}" for name, value in self.cookies.items())

    def _call(self, method: str, path: str, body: bytes | None = None, **headers) -> Answer:
        answer = self.hub.call(method, path, body, Cookie=self.cookie, **headers)
        for line in answer.headers.get_all("Set-Cookie") or []:
            for name, morsel in SimpleCookie(line).items():
                if morsel["max-age"] == "0":
                    self.cookies.pop(name, None)
                else:
                    self.cookies[name] = morsel.value
        self.page = answer.body.decode(errors="replace")
        self.path = path
        return answer

    def open(self, path: str) -> Answer:
        return self._call("GET", path)

    @property
    def form_token(self) -> str:
        if "form_token" not in self.page:
            self.open("/none")  # every page has it
        return re.search(r'name="form_token" value="([0-9a-f]+)"', self.page)[1]

    def send(self, path: str, /, *, follow: bool = True, **fields) -> Answer:
        """Post a form with the token of the page that is open, and follow the redirect."""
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

    def make_token(self, label: str = "ci", life: str = "30") -> str:
        self.submit("/settings/tokens", label=label, scope="repo:read", life=life)
        return re.search(r"smp_pat_[\w-]+", self.page)[0]

    def press(self, path: str, /, **button) -> Answer:
        """Send the open page's hidden fields with a button, as its question does."""
        hidden = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', self.page)
        return self.send(path, **dict(hidden) | button)


@contextmanager
def make_harbour(root: Path, **settings):
    """Yield a hub with an administrator, and the organisation `yard` with its team `crew`."""
    with WholeHub(root, "alice bob eve edith max", admin="root-admin", **settings) as hub:
        yard = hub.organise("yard", "alice", edith="editor", max="member")
        hub.write(teams.add_member, yard, hub.write(teams.create, yard, "crew"), hub.account("max"))
        yield hub


def resource(path: str, *scopes: str) -> dict:
    """Return an entry of an organisation token's `resources`."""
    return {"type": "TYPE_REPO", "path": path, "scopes": [f"scope-image-{s}" for s in scopes]}
