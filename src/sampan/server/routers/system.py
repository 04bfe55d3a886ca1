"""/_ping, /version and /info: information about the engine."""

from collections.abc import Awaitable, Callable, Mapping

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.info import SystemInfo
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute
from sampan.wire.codec import to_plain
from sampan.wire.system import DiscoveredDevice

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
        list_devices: Callable[[], Awaitable[tuple[list[str], list[str]]]] | None = None,
    ) -> None:
        """Without `buildkit`, advise clients to use the classic builder.

        `on_client` is called on `HEAD /_ping`, which a Docker CLI sends when it begins a command.
        """
        self._on_client = on_client
        self._builder_header = {"Builder-Version": "2" if buildkit else "1"}
        self._system = system
        self._list_devices = list_devices

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/_ping", self.ping),
            EngineRoute("HEAD", "/_ping", self.ping),
            EngineRoute("GET", "/version", self.show_version),
            EngineRoute("GET", "/info", self.show_info),
        ]

    async def ping(self, call: EngineCall) -> web.Response:
        """Respond "OK", uncached, with the headers `Builder-Version` and `Swarm`.

        A HEAD request gets no body, and calls `on_client`.
        """
        body = b"OK"
        if call.request.method == "HEAD":
            body = b""
            if self._on_client is not None:
                self._on_client()
        headers = {**PING_HEADERS, **self._builder_header, "Swarm": self._describe_swarm()}
        return web.Response(body=body, headers=headers)

    def _describe_swarm(self) -> str:
        """Return the ping's `Swarm` header: "active/manager", "active/worker" or the state."""
        swarm = self._system.describe_swarm()
        if swarm.LocalNodeState != "active":
            return swarm.LocalNodeState
        return "active/manager" if swarm.ControlAvailable else "active/worker"

    async def show_version(self, call: EngineCall) -> web.Response:
        return call.reply(self._system.version())

    async def show_info(self, call: EngineCall) -> web.Response:
        """Reply with /info, adding the warnings about devices and the swarm.

        From API 1.50 it lists the discovered devices. Older versions get the `BridgeNf*` fields,
        and before 1.49 each commit's `Expected`.
        """
        info = self._system.info()
        device_names, device_errors = await self._list_devices() if self._list_devices else ([], [])
        warnings = [*(info.Warnings or ()), *device_errors, *(info.Swarm.Warnings or ())]
        devices = [DiscoveredDevice(ID=name) for name in device_names if call.version >= (1, 50)]
        document = to_plain(replace(info, Warnings=warnings or None, DiscoveredDevices=devices))
        if call.version < (1, 50):  # below 1.42 clients warn if it's false; our rules don't need it
            document |= dict.fromkeys(
                ("BridgeNfIptables", "BridgeNfIp6tables"), call.version < (1, 42)
            )
        if call.version < (1, 49):
            for name in ("ContainerdCommit", "RuncCommit", "InitCommit"):
                document[name]["Expected"] = document[name]["ID"]
        return call.reply_plain(document)
