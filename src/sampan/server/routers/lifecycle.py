"""The routes that create, start, stop, change and remove containers, and wait for them."""

from collections.abc import AsyncIterator
from typing import Any

import msgspec
from aiohttp import web

from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.run.wait import Waiter, WaitHandle
from sampan.engine.containers.update_aware import UpdateAwareOperations
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.structs import BaseComponent
from sampan.runtime.spec.devices import BLOCK_IO_FIELDS
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.legacy_create import RECURSIVE_READ_ONLY_SINCE, adapt_request, list_port_warnings
from sampan.server.routes import EngineRoute
from sampan.wire import codec
from sampan.wire.container_views import (
    ContainersPruned,
    ContainerUpdated,
    UpdateRequest,
)
from sampan.wire.containers import CreateRequest
from sampan.wire.versions import ApiVersion

EMPTY_LISTS_SINCE = ApiVersion(1, 55)  # empty lists clear device limits; earlier, no change
PIDS_LIMIT_SINCE = ApiVersion(1, 40)  # older versions ignore PidsLimit in updates
CONDITIONS_SINCE = ApiVersion(1, 30)  # older clients wait until the container doesn't run
STOP_SIGNAL_SINCE = ApiVersion(1, 42)
_MAX_START_BODY_BYTES = 7  # a start body this short (`null`, `{}`, a newline) has no settings


class LifecycleRouter(BaseComponent, kw_only=True):
    creator: Creator
    actions: UpdateAwareOperations
    remover: Remover
    waiter: Waiter
    renamer: Renamer

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/containers/create", self.create),
            EngineRoute("POST", "/containers/prune", self.prune, ApiVersion(1, 25)),
            EngineRoute("POST", "/containers/{id}/start", self.start),
            EngineRoute("POST", "/containers/{id}/stop", self.stop),
            EngineRoute("POST", "/containers/{id}/restart", self.restart),
            EngineRoute("POST", "/containers/{id}/kill", self.kill),
            EngineRoute("POST", "/containers/{id}/pause", self.pause),
            EngineRoute("POST", "/containers/{id}/unpause", self.unpause),
            EngineRoute("POST", "/containers/{id}/wait", self.wait),
            EngineRoute("POST", "/containers/{id}/rename", self.rename),
            EngineRoute("POST", "/containers/{id}/update", self.update),
            EngineRoute("DELETE", "/containers/{id:.*}", self.remove),  # a link's name has a slash
        ]

    async def create(self, call: EngineCall) -> web.Response:
        """Create a container from the version-adapted body; reply 201 with `Id` and `Warnings`.

        Raises InvalidArgument for an empty body.
        """
        request = await call.optional_body(CreateRequest)
        if request is None:
            raise InvalidArgument("invalid JSON: EOF")
        created = await self.creator.create(
            adapt_request(request, call.response_version),
            name=call.text("name") or None,
            platform=call.text("platform") or None,
            recursive_read_only=call.version >= RECURSIVE_READ_ONLY_SINCE,
        )
        warnings = [*created.warnings, *list_port_warnings(request, call.version)]
        return call.reply({"Id": created.id, "Warnings": warnings}, status=201)

    async def start(self, call: EngineCall) -> web.Response:
        """Start the container; respond 204.

        Raises Unsupported for `checkpoint`, and InvalidArgument for a body with settings.
        """
        if call.text("checkpoint"):
            raise Unsupported("starting from a checkpoint is not supported by this engine")
        if (call.request.content_length or 0) > _MAX_START_BODY_BYTES:
            raise InvalidArgument(
                "starting container with non-empty request body was deprecated since API v1.22 and "
                "removed in v1.24"
            )
        await self.actions.start(call.params["id"])
        return call.empty()

    async def stop(self, call: EngineCall) -> web.Response:
        """Stop the container, with the timeout `t` and (from API 1.42) `signal`; respond 204."""
        await self.actions.stop(
            call.params["id"], timeout_s=call.integer("t"), signal_name=_read_stop_signal(call)
        )
        return call.empty()

    async def restart(self, call: EngineCall) -> web.Response:
        """Restart the container, with the timeout `t` and (from API 1.42) `signal`; respond 204."""
        await self.actions.restart(
            call.params["id"], timeout_s=call.integer("t"), signal_name=_read_stop_signal(call)
        )
        return call.empty()

    async def kill(self, call: EngineCall) -> web.Response:
        await self.actions.kill(call.params["id"], call.text("signal"))
        return call.empty()

    async def pause(self, call: EngineCall) -> web.Response:
        await self.actions.pause(call.params["id"])
        return call.empty()

    async def unpause(self, call: EngineCall) -> web.Response:
        await self.actions.unpause(call.params["id"])
        return call.empty()

    async def wait(self, call: EngineCall) -> web.StreamResponse:
        """Send the headers now and the exit code later; `docker run` waits for the headers.

        `condition` is ignored before API 1.30.
        """
        condition = call.text("condition") if call.version >= CONDITIONS_SINCE else ""
        handle = self.waiter.register(call.params["id"], condition)
        return await streams.send_bytes(call, _encode_outcome(handle), JSON, eager_headers=True)

    async def rename(self, call: EngineCall) -> web.Response:
        await self.renamer.rename(call.params["id"], call.text("name"))
        return call.empty()

    async def update(self, call: EngineCall) -> web.Response:
        """Update the container's settings, and reply with `Warnings` (or null).

        PidsLimit is ignored before API 1.40, and empty block I/O lists before 1.55.
        """
        request = await call.body(UpdateRequest)
        if call.version < PIDS_LIMIT_SINCE:
            request = msgspec.structs.replace(request, PidsLimit=None)
        if call.response_version < EMPTY_LISTS_SINCE:
            empty_fields = (name for name in BLOCK_IO_FIELDS.values() if not getattr(request, name))
            request = msgspec.structs.replace(request, **dict.fromkeys(empty_fields))
        warnings = await self.actions.update(call.params["id"], request)
        return call.reply(ContainerUpdated(Warnings=list(warnings) or None))

    async def remove(self, call: EngineCall) -> web.Response:
        """Remove a container into the trash, or with `link` only a link; respond 204.

        Before a container's removal, cancels its deploy and reverts its stop-first update.
        """
        reference = call.params["id"]
        is_forced = call.flag("force")
        if not call.flag("link") and await self.actions.prepare_removal(reference, force=is_forced):
            return call.empty()
        with call.using_trash():
            await self.remover.remove(
                reference,
                force=is_forced,
                volumes=call.flag("v"),
                link=call.flag("link"),
            )
        return call.empty()

    async def prune(self, call: EngineCall) -> web.Response:
        """Prune containers into the trash; reply with their IDs (or null) and the freed bytes."""
        with call.using_trash():
            removed, freed_bytes = await self.remover.prune(call.filters())
        return call.reply(
            ContainersPruned(ContainersDeleted=list(removed) or None, SpaceReclaimed=freed_bytes)
        )


def _read_stop_signal(call: EngineCall) -> str | None:
    """Return the query's `signal`; None if it is empty, or before API 1.42."""
    return call.text("signal") or None if call.version >= STOP_SIGNAL_SINCE else None


async def _encode_outcome(handle: WaitHandle) -> AsyncIterator[bytes]:
    """Wait, then yield `{"StatusCode": N}` with any `Error`; closing cancels the wait."""
    try:
        outcome = await handle.result()
        result: dict[str, Any] = {"StatusCode": outcome.exit_code}
        if outcome.error:
            result["Error"] = {"Message": outcome.error}
        yield codec.encode(result)
    finally:
        handle.cancel()
