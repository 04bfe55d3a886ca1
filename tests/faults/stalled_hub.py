"""Stall a hub's clients, the receivers of its webhooks, and a registry that it mirrors."""

import json
import os
import tempfile
import time
from base64 import b64encode
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from faults.hub_load import MANIFEST, make_manifest
from faults.outcome import Outcome, check_log
from faults.stalls import SilentServer, clients, half_upload, play_stalls, request
from integration.hub.hubs import running_hub
from integration.scripted_registry import digest_of
from unit.hub.running import PASSWORD

REPOSITORY = "/v2/alice/app"
TOKEN_S = 120.0  # a registry's token is used for so long
WEBHOOKS = "/v2/repositories/alice/app/webhook_pipeline"


class _User:
    """Somebody with an account and a repository, whose requests must stay quick."""

    PROBES = ("ping", "page", "pull", "push")

    def __init__(self, hub):
        self.hub = hub
        hub.add_user("alice")
        self._session = ""
        login = self.call("POST", "/v2/users/login", {"username": "alice", "password": PASSWORD})
        self._session = "Bearer " + json.loads(login.body)["token"]
        self.call("POST", "/v2/repositories", {"namespace": "alice", "name": "app"})
        basic = "Basic " + b64encode(f"alice:{PASSWORD}".encode()).decode()
        path = "/token?scope=repository:alice/app:pull,push"
        self._sign_in = partial(hub.call, "GET", path, Authorization=basic)
        self._token = ""
        self._token_s = -TOKEN_S
        self.blob = self.push(8 << 20)

    def authorize(self, path):
        """Return the Authorization header for a path: the API and the registry have their own."""
        if path.startswith(("/v2/repositories", "/v2/users")):
            return self._session
        if time.monotonic() > self._token_s + TOKEN_S:
            self._token = json.loads(self._sign_in().body)["token"]
            self._token_s = time.monotonic()
        return f"Bearer {self._token}"

    def call(self, method, path, body=None, kind="application/json"):
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        bearer = self.authorize(path)
        answer = self.hub.call(method, path, data, Authorization=bearer, Content_Type=kind)
        assert answer.status < 300, (path, answer.status, answer.body)
        return answer

    def ping(self):
        self.call("GET", "/v2/")

    def page(self):
        assert self.hub.call("GET", "/").status == 200

    def pull(self):
        self.call("GET", f"{REPOSITORY}/blobs/{self.blob}")

    def push(self, size=100_000):
        blob = os.urandom(size)
        self.call("POST", f"{REPOSITORY}/blobs/uploads/?digest={digest_of(blob)}", blob)
        self.call("PUT", f"{REPOSITORY}/manifests/t{size}", make_manifest([blob]), MANIFEST)
        return digest_of(blob)


def _list_stalls(user, count, upstream):
    def stall(requests, *, answered=False):
        header = f"\r\nAuthorization: {user.authorize(REPOSITORY)}\r\n".encode()
        signed = [unsigned.replace(b"\r\n", header, 1) for unsigned in requests]
        yield from clients(("127.0.0.1", user.hub.port), signed, answered=answered)

    def uploads():
        begun = [user.call("POST", f"{REPOSITORY}/blobs/uploads/") for _ in range(count)]
        lines = [f"PATCH {response.headers['Location']}" for response in begun]
        yield from stall([half_upload(line, bytes(100_000)) for line in lines])

    def webhooks():
        with closing(SilentServer()) as receiver:
            hook = {"name": "silent", "hook_url": f"http://{receiver.address}/"}
            user.call("POST", WEBHOOKS, {"name": "silent", "webhooks": [hook]})
            for _ in range(max(count // 5, 2)):
                user.push()
            receiver.wait_for(1)
            yield max(count // 5, 2)
            user.call("DELETE", f"{WEBHOOKS}/silent")

    def mirrored():
        lines = [f"GET /v2/mirror/silent/app/manifests/{number}" for number in range(count)]
        with closing(upstream):
            for stalled in stall(list(map(request, lines))):
                upstream.wait_for(1)
                yield stalled

    blob = request(f"GET {REPOSITORY}/blobs/{user.blob}")
    manifest = half_upload(f"PUT {REPOSITORY}/manifests/half", b"{")
    return {
        "silent connections to the hub": partial(stall, [b""] * count),
        "unread blobs": partial(stall, [blob] * count, answered=True),
        "half-sent blobs": uploads,
        "half-sent manifests": partial(stall, [manifest] * count),
        "half-sent logins": partial(stall, [half_upload("POST /v2/users/login", b"{")] * count),
        "deliveries to a silent webhook receiver": webhooks,
        "pulls through a silent mirrored registry": mirrored,
    }


def stall_hub(count, *, judges=True, kinds=()):
    outcome = Outcome()
    with ExitStack() as stack:
        upstream = stack.enter_context(closing(SilentServer()))
        options = ("--webhook-allow=127.0.0.1/32", f"--mirror=silent=http://{upstream.address}")
        users = []
        for _ in range(1 + judges):
            home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            users.append(_User(stack.enter_context(running_hub(home, *options))))
        play_stalls(_list_stalls(users[0], count, upstream), kinds, users[0].hub, users, outcome)
        check_log(users[0].hub, outcome)
    return outcome
