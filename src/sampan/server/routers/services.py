"""/services and /tasks, with their logs."""

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from aiohttp import web

from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.hijack import choose_content_type
from sampan.server.routers.container_io import parse_tail, read_moment_ns
from sampan.server.routers.swarm import Swarm, read_version
from sampan.server.routes import EngineRoute
from sampan.wire.services import ServiceSpec

if TYPE_CHECKING:
    from sampan.swarm.control.logs import LogRequest


class ServicesRouter:
    def __init__(self, *, swarm: Swarm) -> None:
        self._swarm = swarm

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("GET", "/services", self.list),
            EngineRoute("POST", "/services/create", self.create),
            EngineRoute("GET", "/services/{id}", self.inspect),
            EngineRoute("DELETE", "/services/{id}", self.remove),
            EngineRoute("POST", "/services/{id}/update", self.update),
            EngineRoute("POST", "/services/{id}/rebalance", self.rebalance),
            EngineRoute("GET", "/services/{id}/logs", self.send_logs),
            EngineRoute("GET", "/tasks", self.list_tasks),
            EngineRoute("GET", "/tasks/{id}", self.inspect_task),
            EngineRoute("GET", "/tasks/{id}/logs", self.send_task_logs),
        ]

    async def list(self, call: EngineCall) -> web.Response:
        services = self._swarm.control.services
        return call.reply(services.list(call.filters(), status=call.flag("status")))

    async def create(self, call: EngineCall) -> web.Response:
        spec = await call.body(ServiceSpec)
        auth = call.request.headers.get("X-Registry-Auth", "")
        created = await self._swarm.control.services.create(spec, registry_auth=auth)
        return call.reply(created, status=201)

    async def inspect(self, call: EngineCall) -> web.Response:
        services = self._swarm.control.services
        defaults = call.flag("insertDefaults")
        return call.reply(services.inspect(call.params["id"], insert_defaults=defaults))

    async def update(self, call: EngineCall) -> web.Response:
        spec = await call.body(ServiceSpec)
        updated = await self._swarm.control.services.update(
            call.params["id"],
            read_version(call, "service"),
            spec,
            rollback=call.text("rollback"),
            registry_auth=call.request.headers.get("X-Registry-Auth", ""),
            registry_auth_from=call.text("registryAuthFrom"),
        )
        return call.reply(updated)

    async def rebalance(self, call: EngineCall) -> web.Response:
        return call.reply(await self._swarm.control.services.rebalance(call.params["id"]))

    async def remove(self, call: EngineCall) -> web.Response:
        await self._swarm.control.services.remove(call.params["id"])
        return call.empty(200)

    async def list_tasks(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.tasks.list(call.filters()))

    async def inspect_task(self, call: EngineCall) -> web.Response:
        return call.reply(self._swarm.control.tasks.inspect(call.params["id"]))

    async def send_logs(self, call: EngineCall) -> web.StreamResponse:
        opened = self._swarm.control.logs.of_service(call.params["id"], _read_log_request(call))
        return await _stream_logs(call, *opened)

    async def send_task_logs(self, call: EngineCall) -> web.StreamResponse:
        opened = self._swarm.control.logs.of_task(call.params["id"], _read_log_request(call))
        return await _stream_logs(call, *opened)


async def _stream_logs(
    call: EngineCall,
    is_raw: bool,
    chunks: AsyncIterator[bytes],
) -> web.StreamResponse:
    return await streams.send_bytes(
        call, chunks, choose_content_type(call, tty=is_raw), at_once=True
    )


def _read_log_request(call: EngineCall) -> "LogRequest":
    from sampan.swarm.control.logs import LogRequest
    from sampan.swarm.messages import TaskLogOptions

    options = TaskLogOptions(
        stdout=call.flag("stdout"),
        stderr=call.flag("stderr"),
        follow=call.flag("follow"),
        tail=parse_tail(call.text("tail")),
        since_ns=read_moment_ns(call, "since"),
        until_ns=read_moment_ns(call, "until"),
    )
    return LogRequest(options, timestamps=call.flag("timestamps"), details=call.flag("details"))
