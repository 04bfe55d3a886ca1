"""Answer what an entry node's Caddy passes to the daemon: unknown ACME challenges, health checks.

    CA -> port 80 of any entry node -> its daemon -> port 80 of all others -> the ordering Caddy

Caddy answers its own HTTP-01 challenges. For any other token, the daemon asks the other entry nodes
in parallel, and returns only a well-formed key authorization. A header keeps those nodes from
forwarding the request again. No key leaves its node, and no manager is involved.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from socket import socket

import aiohttp
from aiohttp import web

from sampan.engine.domains.caddyfile import CHALLENGE_PATH
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.structs import BaseComponent
from sampan.network.ports.portmap import format_host_ip
from sampan.wire.extensions.swarm_sites import HEALTH_PATH, EntryPlan

_FORWARDED_HEADER = "Sampan-Forwarded"
_FORWARD_TIMEOUT_S = 8.0  # a reloading peer holds connections; a CA waits about 10 s
_MAX_ACTIVE_FORWARDS = 64  # anyone can send a token, and each costs a connection to every peer
_MAX_ANSWER_BYTES = 512
_TOKEN = re.compile(r"[A-Za-z0-9_-]{22,128}")  # RFC 8555, 8.3
_THUMBPRINT = re.compile(r"[A-Za-z0-9_-]{43}")


class EntryServer(BaseComponent):
    """`explain_unhealthy` gets a request's host, and returns why it isn't served here, or ""."""

    get_plan: Callable[[], EntryPlan]
    explain_unhealthy: Callable[[str], Awaitable[str]]
    peer_port: int = 80
    _active_forwards: int = 0

    @asynccontextmanager
    async def serving(self, listener: socket) -> AsyncIterator[None]:
        runner = web.ServerRunner(web.Server(self._handle, access_log=None), shutdown_timeout=0.1)
        await runner.setup()
        try:
            await web.SockSite(runner, listener).start()
            yield
        finally:
            await runner.cleanup()

    async def is_peer_forwarding(self, peer: str, name: str) -> bool:
        """Return whether a peer's Caddy and daemon are ready to forward the domain's challenges."""
        return await self._fetch(peer, name, "") == name

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        name = request.headers.get("Host", "").partition(":")[0].lower()
        if request.path == HEALTH_PATH:
            reason = await self.explain_unhealthy(name)
            status = HTTPStatus.SERVICE_UNAVAILABLE if reason else HTTPStatus.OK
            headers = {"Cache-Control": "no-store"}
            return web.Response(status=status, text=f"{reason or 'ok'}\n", headers=headers)
        token = request.path.removeprefix(CHALLENGE_PATH)
        answer = ""
        if name in self.get_plan().sites:
            if _FORWARDED_HEADER in request.headers:
                answer = "" if token else name  # see `is_peer_forwarding`
            elif _TOKEN.fullmatch(token) and self._active_forwards < _MAX_ACTIVE_FORWARDS:
                answer = await self._forward(name, token)
        return web.Response(status=HTTPStatus.OK if answer else HTTPStatus.NOT_FOUND, text=answer)

    async def _forward(self, name: str, token: str) -> str:
        """Return the first key authorization that a peer has for the token, or ""."""
        self._active_forwards += 1
        try:
            async with background_tasks() as group:
                peers = self.get_plan().peers
                fetches = [group.create_task(self._fetch(peer, name, token)) for peer in peers]
                for fetch in asyncio.as_completed(fetches):
                    answer = await fetch
                    answered_token, _, thumbprint = answer.partition(".")
                    if answered_token == token and _THUMBPRINT.fullmatch(thumbprint):
                        return answer
        finally:
            self._active_forwards -= 1
        return ""

    async def _fetch(self, peer: str, name: str, token: str) -> str:
        """Return a peer's answer to a challenge; "" unless it has status 200 and is short."""
        url = f"http://{format_host_ip(peer)}:{self.peer_port}{CHALLENGE_PATH}{token}"
        headers = {"Host": name, _FORWARDED_HEADER: "1", "Accept-Encoding": "identity"}
        with suppress(aiohttp.ClientError, OSError):
            async with (
                asyncio.timeout(_FORWARD_TIMEOUT_S),
                aiohttp.ClientSession(auto_decompress=False) as session,
                session.get(url, headers=headers, allow_redirects=False) as response,
            ):
                is_short = 0 < (response.content_length or 0) <= _MAX_ANSWER_BYTES
                if response.status == HTTPStatus.OK and is_short:
                    return (await response.read()).decode(errors="replace").strip()
        return ""
