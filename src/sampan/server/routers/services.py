"""/services and /tasks, with their logs, and the routes of atomic stacks."""

from functools import partial
from typing import TYPE_CHECKING

from aiohttp import web

from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.hijack import choose_content_type
from sampan.server.routers.container_io import parse_tail, read_timestamp_ns
from sampan.server.routers.stacks import StackRouter
from sampan.server.routers.swarm import Swarm, read_version
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.wire.services import ServiceSpec, StackCheck

if TYPE_CHECKING:
    from sampan.swarm.control.logs import LogRequest


def make_service_routes(swarm: Swarm) -> list[EngineRoute]:
    def list_services(call: EngineCall) -> object:
        return swarm.control.services.list(call.filters(), status=call.flag("status"))

    async def create(call: EngineCall, spec: ServiceSpec) -> object:
        auth = call.request.headers.get("X-Registry-Auth", "")
        return await swarm.control.services.create(spec, registry_auth=auth)

    def inspect(call: EngineCall) -> object:
        defaults = call.flag("insertDefaults")
        return swarm.control.services.inspect(call.subject, insert_defaults=defaults)

    async def update(call: EngineCall, spec: ServiceSpec) -> object:
        """Update the service at the query's `version`; an absent `refreshImage` means None."""
        refresh_image = call.flag("refreshImage") if call.text("refreshImage") else None
        return await swarm.control.services.update(
            call.subject,
            read_version(call, "service"),
            spec,
            rollback=call.text("rollback"),
            registry_auth=call.request.headers.get("X-Registry-Auth", ""),
            registry_auth_from=call.text("registryAuthFrom"),
            refresh_image=refresh_image,
        )

    async def check_image(call: EngineCall) -> object:
        """Return `{"HasNewImage": ...}` for the service."""
        return {"HasNewImage": await swarm.control.services.has_new_image(call.subject)}

    async def check_stack(_call: EngineCall, stack: StackCheck) -> None:
        swarm.control.services.check_stack(stack)

    async def send_logs(call: EngineCall, *, is_task: bool = False) -> web.StreamResponse:
        """Stream a service's or a task's logs, sending the headers immediately."""
        open_logs = (
            swarm.control.logs.open_task_logs if is_task else swarm.control.logs.open_service_logs
        )
        is_raw, chunks = open_logs(call.subject, _read_log_request(call))
        content_type = choose_content_type(call, tty=is_raw)
        return await streams.send_bytes(call, chunks, content_type, eager_headers=True)

    return [
        json_route("GET /services", list_services),
        json_route("POST /services/create", with_body(ServiceSpec, create), 201),
        json_route("GET /services/{id}", inspect),
        json_route(
            "DELETE /services/{id}", lambda call: swarm.control.services.remove(call.subject)
        ),
        json_route("POST /services/{id}/update", with_body(ServiceSpec, update)),
        json_route("POST /services/{id}/rebalance", partial(_rebalance, swarm)),
        json_route("POST /sampan/services/check", with_body(StackCheck, check_stack), 204),
        json_route("GET /sampan/services/{id}/image", check_image),
        EngineRoute("GET", "/services/{id}/logs", send_logs),
        json_route("GET /tasks", lambda call: swarm.control.tasks.list(call.filters())),
        json_route("GET /tasks/{id}", lambda call: swarm.control.tasks.inspect(call.subject)),
        EngineRoute("GET", "/tasks/{id}/logs", partial(send_logs, is_task=True)),
        *StackRouter(swarm).routes(),
    ]


async def _rebalance(swarm: Swarm, call: EngineCall) -> object:
    return await swarm.control.services.rebalance(call.subject)


def _read_log_request(call: EngineCall) -> "LogRequest":
    """Parse the log options of the query; a restricted socket gets no log attributes."""
    from sampan.swarm.control.logs import LogRequest
    from sampan.swarm.messages import TaskLogOptions

    options = TaskLogOptions(
        stdout=call.flag("stdout"),
        stderr=call.flag("stderr"),
        follow=call.flag("follow"),
        tail=parse_tail(call.text("tail")),
        since_ns=read_timestamp_ns(call, "since"),
        until_ns=read_timestamp_ns(call, "until"),
    )
    timestamps = call.flag("timestamps")
    details = call.flag("details")
    return LogRequest(options, timestamps, details, attributes=not call.is_restricted)
