"""POST /build?version=2: how docker CLIs before version 23 request a BuildKit build.

    POST /session                             the client's files, as with any BuildKit client
    POST /build?version=2&session=S&...       the request; remote=client-session
        {"id": "moby.buildkit.trace", "aux": "<StatusResponse, base64>"}  ...
        {"id": "moby.image.id", "aux": {"ID": "sha256:..."}}
    POST /build?version=2&buildid=upload-request:B   a context from standard input; the request
                                              of build B then has remote=upload-request
    POST /build/cancel?id=B                   cancels the build

Clients without a session send the context as the request body, as with the classic builder.

The query is that of the classic builder; here it becomes the attributes of the frontend.
"""

import asyncio
import base64
from collections.abc import AsyncIterator, Mapping
from typing import Any

import msgspec

from sampan.engine.builds.buildkit.frontends.options import DOCKERFILE_FRONTEND
from sampan.engine.builds.buildkit.session.uploads import POSTED_URL, PostedUploads
from sampan.engine.builds.buildkit.solves import Solves
from sampan.engine.builds.request import Query, parse_build_query
from sampan.errors import InvalidArgument, SampanError, Unsupported
from sampan.lib.ids import random_id
from sampan.wire.buildkit.control import Exporter, SolveRequest
from sampan.wire.buildkit.protobuf import encode

CLIENT_SESSION = "client-session"
UPLOAD_REQUEST = "upload-request"
_CLASSIC_ONLY_OPTIONS = ("squash", "securityopt")
_LIMIT_OPTIONS = (  # step resource limits, named the same in both protocols
    *("cpuperiod", "cpuquota", "cpushares", "memory", "memswap", "cpusetcpus", "cpusetmems"),
)


class LegacyBuilds:
    """Serves POST /build?version=2."""

    def __init__(self, *, solves: Solves, posted: PostedUploads) -> None:
        self._solves = solves
        self._uploads = posted
        self._running: dict[str, asyncio.Task[Any]] = {}

    async def build(
        self, query: Query, body: AsyncIterator[bytes]
    ) -> AsyncIterator[dict[str, Any]]:
        """Run the build and yield its progress objects, or accept another build's context upload.

        An invalid request raises before the first object. The image's ID or a build failure is
        yielded last. Closing the generator cancels the build.
        """
        kind, _, build_id = _get_first(query, "buildid").partition(":")
        if kind == UPLOAD_REQUEST:
            await self._uploads.offer(build_id, body)
            return
        request = make_solve_request(query)
        has_context_body = _get_first(query, "remote") == ""
        task = asyncio.ensure_future(self._solve(request, body if has_context_body else None))
        self._running[request.Ref] = task
        try:
            async for update in self._solves.watch(request.Ref):
                trace = base64.b64encode(encode(update)).decode()
                yield {"id": "moby.buildkit.trace", "aux": trace}
            response = await task
            image = response.get("containerimage.digest", "")
            if image:
                yield {"id": "moby.image.id", "aux": {"ID": image}}
        except SampanError as error:
            yield {"errorDetail": {"message": error.message}, "error": error.message}
        finally:
            del self._running[request.Ref]
            task.cancel()
            await asyncio.wait([task])

    async def _solve(
        self, request: SolveRequest, body: AsyncIterator[bytes] | None
    ) -> Mapping[str, str]:
        """Run the build and return the exporter response; `body` is the posted context, if any."""
        if body is None:
            return await self._solves.solve(request)
        upload_task = asyncio.ensure_future(self._uploads.offer(request.Ref, body))
        try:
            return await self._solves.solve(request)
        finally:
            upload_task.cancel()
            await asyncio.wait([upload_task])

    def cancel(self, identifier: str) -> None:
        """Cancel the build with that id, if it still runs."""
        task = self._running.get(identifier)
        if task is not None:
            task.cancel()


def make_solve_request(query: Query) -> SolveRequest:
    """Convert the classic query to a Solve request.

    Without `outputs`, the tags go to a `moby` exporter; without `buildid`, the reference is random.
    Raises Unsupported for `squash` and `securityopt`, and InvalidArgument.
    """
    for name in _CLASSIC_ONLY_OPTIONS:
        if _get_first(query, name) not in {"", "0"}:
            raise Unsupported(
                f"{name} is an option of the classic builder: BuildKit doesn't support it"
            )
    request = parse_build_query({**query, "version": ["1"], "outputs": [""]}, {})
    identifier = _get_first(query, "buildid") or random_id()
    host = request.host
    build_args = [(name, value) for name, value in request.build_args.items() if value is not None]
    attributes = {
        "filename": request.dockerfile,
        "target": request.target,
        "platform": str(request.platform or ""),
        "force-network-mode": host.NetworkMode,
        "add-hosts": ",".join(entry.replace(":", "=", 1) for entry in host.ExtraHosts or ()),
        "shm-size": str(host.ShmSize or 0),
        "cgroup-parent": host.CgroupParent,
        "ulimit": ",".join(
            f"{limit.Name}={limit.Soft}:{limit.Hard}" for limit in host.Ulimits or ()
        ),
        **{name: _get_first(query, name) for name in _LIMIT_OPTIONS},
        "cache-from": ",".join(request.cache_from),
        "image-resolve-mode": "pull" if request.pull else "default",
        **{f"build-arg:{name}": value for name, value in build_args},
        **{f"label:{name}": value for name, value in request.labels.items()},
    }
    if request.remote in {UPLOAD_REQUEST, ""}:
        attributes["context"] = POSTED_URL + identifier
    elif request.remote != CLIENT_SESSION:
        attributes["context"] = request.remote
    if not request.use_cache:
        attributes["no-cache"] = ""
    names = ",".join(str(reference) for reference in request.tags)
    return SolveRequest(
        Ref=identifier,
        Session=_get_first(query, "session"),
        Frontend=DOCKERFILE_FRONTEND,
        FrontendAttrs=attributes,
        Exporters=_parse_outputs(_get_first(query, "outputs"))
        or [Exporter("moby", {"name": names})],
    )


class _Output(msgspec.Struct, frozen=True):
    Type: str = ""
    Attrs: dict[str, str] | None = None


def _parse_outputs(text: str) -> list[Exporter]:
    """Parse the JSON `outputs` parameter into exporters. Raises InvalidArgument."""
    if not text:
        return []
    try:
        outputs = msgspec.json.decode(text, type=list[_Output] | None) or []
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid outputs: {error}") from error
    return [Exporter(output.Type, dict(output.Attrs or {})) for output in outputs]


def _get_first(query: Query, name: str) -> str:
    values = query.get(name, ())
    return values[0] if values else ""
