"""/_ping, /version, /info: the engine about itself."""

from collections.abc import Callable, Mapping

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.info import SystemInfo
from sampan.server.call import Call
from sampan.server.routes import Route
from sampan.wire.codec import to_plain

PING_HEADERS: Mapping[str, str] = {
    "Cache-Control": "no-cache, no-store, must-revalidate",
    "Content-Type": "text/plain; charset=utf-8",
    "Pragma": "no-cache",
}


class SystemRouter:
    def __init__(
        self,
        *,
        system: SystemInfo,
        buildkit: bool = True,
        on_client: Callable[[], None] | None = None,
    ) -> None:
        """Without `buildkit` clients are told to prefer the classic builder. `on_client` is told
        that a docker CLI begins: it sends HEAD before its command."""
        self._on_client = on_client
        self._builder = {"Builder-Version": "2" if buildkit else "1"}
        self._system = system

    def routes(self) -> list[Route]:
        return [
            Route("GET", "/_ping", self.ping),
            Route("HEAD", "/_ping", self.ping),
            Route("GET", "/version", self.version),
            Route("GET", "/info", self.info),
        ]

    async def ping(self, call: Call) -> web.Response:
        body = b"OK"
        if call.request.method == "HEAD":
            body = b""
            if self._on_client is not None:
                self._on_client()
        headers = {**PING_HEADERS, **self._builder, "Swarm": self._swarm_word()}
        return web.Response(body=body, headers=headers)

    def _swarm_word(self) -> str:
        """As dockerd: the node's state, for members with their part in the swarm."""
        swarm = self._system.standing()
        if swarm.LocalNodeState != "active":
            return swarm.LocalNodeState
        return "active/manager" if swarm.ControlAvailable else "active/worker"

    async def version(self, call: Call) -> web.Response:
        return call.reply(self._system.version())

    async def info(self, call: Call) -> web.Response:
        found = self._system.info()
        warnings = [*(found.Warnings or ()), *(found.Swarm.Warnings or ())]
        shown = to_plain(replace(found, Warnings=warnings or None))
        if call.version < (1, 50):  # below 1.42 clients warn if it's false; our rules don't need it
            shown |= dict.fromkeys(
                ("BridgeNfIptables", "BridgeNfIp6tables"), call.version < (1, 42)
            )
        if call.version < (1, 49):
            for name in ("ContainerdCommit", "RuncCommit", "InitCommit"):
                shown[name]["Expected"] = shown[name]["ID"]
        return call.reply_plain(shown)
