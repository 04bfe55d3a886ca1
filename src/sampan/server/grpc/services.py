"""The methods that BuildKit's clients call on /grpc: Control, and LLBBridge for one build each.

This module only decodes and encodes messages; the work is done in engine/builds/buildkit. A method
that isn't in the table returns UNIMPLEMENTED, which is how clients detect an engine's capabilities.
"""

from collections.abc import Mapping

from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.gateway.methods import make_methods
from sampan.engine.builds.buildkit.solves import Solves
from sampan.engine.builds.buildkit.worker import WorkerDescription, make_version
from sampan.engine.builds.cache_request import parse_buildkit_filters
from sampan.engine.builds.cache_usage import BuildCacheUsage, CacheRecord, matches_filters
from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.lib.structs import BaseComponent
from sampan.rpc.connection import Handler
from sampan.rpc.methods import make_unary_handler, read_request
from sampan.rpc.streams import GrpcStream
from sampan.wire.buildkit.common import (
    Empty,
    make_timestamp,
)
from sampan.wire.buildkit.control import (
    DiskUsageRequest,
    DiskUsageResponse,
    InfoResponse,
    ListWorkersResponse,
    PruneRequest,
    SolveRequest,
    SolveResponse,
    StatusRequest,
    UsageRecord,
)
from sampan.wire.buildkit.protobuf import Message, encode

_CONTROL_PREFIX = "/moby.buildkit.v1.Control/"


class BuildServices(BaseComponent, kw_only=True):
    solves: Solves
    bridge: Bridge
    cache: BuildCacheUsage
    worker: WorkerDescription

    def methods(self) -> Mapping[str, Handler]:
        return {
            f"{_CONTROL_PREFIX}Solve": make_unary_handler(SolveRequest, self._solve),
            f"{_CONTROL_PREFIX}Status": self._send_status,
            f"{_CONTROL_PREFIX}ListWorkers": make_unary_handler(Empty, self._list_workers),
            f"{_CONTROL_PREFIX}Info": make_unary_handler(Empty, self._report_version),
            f"{_CONTROL_PREFIX}DiskUsage": make_unary_handler(DiskUsageRequest, self._list_cache),
            f"{_CONTROL_PREFIX}Prune": self._prune,
            **make_methods(self.bridge, self.worker),
        }

    async def _solve(self, request: SolveRequest) -> Message:
        """Run a build, and return its exporter's response."""
        return SolveResponse(dict(await self.solves.solve(request)))

    async def _send_status(self, stream: GrpcStream) -> None:
        """Stream the progress updates of the build that `Ref` names."""
        request = await read_request(stream, StatusRequest)
        async for update in self.solves.watch(request.Ref):
            await stream.send(encode(update))

    async def _list_workers(self, _: Empty) -> Message:
        """Return the engine's single worker."""
        return ListWorkersResponse([self.worker.make_record()])

    async def _report_version(self, _: Empty) -> Message:
        return InfoResponse(make_version())

    async def _list_cache(self, request: DiskUsageRequest) -> Message:
        """Return the build cache records that match the request's filters."""
        filters = parse_buildkit_filters(request.filter)
        records = await self.cache.list_records()
        return DiskUsageResponse(
            [_make_usage_record(record) for record in records if matches_filters(record, filters)]
        )

    async def _prune(self, stream: GrpcStream) -> None:
        """Prune the build cache, then send one usage record for each deleted record."""
        request = await read_request(stream, PruneRequest)
        options = CachePruneOptions(
            everything=request.all,
            filters=parse_buildkit_filters(request.filter),
            unused_for_ns=request.keepDuration,
            reserved_bytes=request.reservedSpace,
            max_used_bytes=request.maxUsedSpace,
            min_free_bytes=request.minFreeSpace,
        )
        for record in (await self.cache.prune(options)).records:
            await stream.send(encode(_make_usage_record(record)))


def _make_usage_record(record: CacheRecord) -> UsageRecord:
    return UsageRecord(
        ID=record.id,
        InUse=record.in_use,
        Size=record.size_bytes,
        CreatedAt=make_timestamp(record.created_ns),
        LastUsedAt=make_timestamp(record.used_ns),
        UsageCount=record.uses,
        Description=record.description,
        RecordType=record.kind,
        Shared=record.shared,
        Parents=list(record.parents),
    )
