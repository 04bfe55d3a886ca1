"""Control.Solve and Control.Status: a build from its request to its export and its record.

A client may name a frontend with its request, or drive the build itself:

    Solve(ref)              -> registers the build and waits
    Frontend(ref, options)  -> the frontend builds; its result gets an id
    Return(ref, result id)  -> Solve exports that result and responds
    Status(ref)             -> streams progress throughout

The build ends when Solve does: if the caller disconnects, the frontends are cancelled and awaited.
Recent builds are retained for late watchers. bridge.py handles the calls in between.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress

import msgspec

from sampan.builder.entitlements import check_grants
from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.build_call import BuildResult, FrontendResult
from sampan.engine.builds.buildkit.export.attestations import AttestationInputs, make_provenance
from sampan.engine.builds.buildkit.export.exporters import ResultExporter, list_exporters
from sampan.engine.builds.buildkit.failures import make_failure
from sampan.engine.builds.buildkit.history import BuildHistory, FinishedBuild
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.engine.builds.caches import check_targets
from sampan.errors import NotFound, SampanError, Unsupported
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.workers import await_completion
from sampan.lib.structs import BaseComponent
from sampan.rpc.calls import make_status
from sampan.store.attestations import PREDICATE_ANNOTATION, STATEMENT_MEDIA_TYPE
from sampan.wire.buildkit.common import Code, Status
from sampan.wire.buildkit.control import SolveRequest, StatusResponse
from sampan.wire.buildkit.history import HistoryRecord


class Solves(BaseComponent, kw_only=True):
    bridge: Bridge
    exporter: ResultExporter
    history: BuildHistory

    async def solve(self, request: SolveRequest) -> Mapping[str, str]:
        """Run a build, export its result, and return the response.

        Unless it is internal, the build is recorded in the history, even if it fails or is
        cancelled. Raises Unsupported, InvalidArgument, or CallFailed with the client's or
        frontend's error.
        """
        build = await self.bridge.begin(request)
        record = HistoryRecord(
            Ref=request.Ref,
            Frontend=request.Frontend,
            FrontendAttrs=request.FrontendAttrs,
            Exporters=request.Exporters,
        )
        error: Status | None = None
        if not request.Internal:
            self.history.record_start(record)
        try:
            response = await self._build_and_export(build, request)
            record.ExporterResponse = dict(response)
            return response
        except SampanError as exception:
            error = make_status(exception)
            raise
        except asyncio.CancelledError:
            error = Status(Code.CANCELLED, "context canceled")
            raise
        except Exception as exception:
            error = Status(Code.UNKNOWN, str(exception))
            raise
        finally:
            # A disconnecting client cancels twice: this call, then all calls of its connection.
            await await_completion(
                asyncio.ensure_future(self._finish(build, request, record, error))
            )

    async def _finish(
        self,
        build: RunningBuild,
        request: SolveRequest,
        record: HistoryRecord,
        error: Status | None,
    ) -> None:
        """Close the build, and store its record unless it is internal.

        The record gets the log, `error` and provenance, and the frontend's attributes if it has
        none.
        """
        await build.aclose()
        if not request.Internal:
            record.FrontendAttrs = record.FrontendAttrs or build.attributes
            finished = FinishedBuild(
                record=record,
                updates=build.log.updates,
                error=error,
                attestations=self._list_attestations(request.Ref, build.provenance),
            )
            await run_shielded(
                lambda: self.history.record_finish(finished), what="a build's record"
            )

    def _list_attestations(
        self, reference: str, provenance: AttestationInputs | None
    ) -> list[tuple[str, dict[str, str], bytes]]:
        """Return the provenance for the history as (media type, annotations, JSON), if any."""
        if provenance is None:
            return []
        predicate_type, predicate = make_provenance(provenance, reference=reference, digests={})
        return [
            (
                STATEMENT_MEDIA_TYPE,
                {PREDICATE_ANNOTATION: predicate_type},
                msgspec.json.encode(predicate),
            )
        ]

    async def _build_and_export(
        self, build: RunningBuild, request: SolveRequest
    ) -> Mapping[str, str]:
        """Validate the request, obtain the result, and export its caches and images.

        Without a frontend or definition in the request, waits for the client's Return call. A
        result without an image returns only its metadata. Raises Unsupported for a rule-based
        source policy, and CallFailed for an entitlement that can't be granted.
        """
        exporters = list_exporters(request)  # validate before building
        try:
            check_grants(request.Entitlements, self.bridge.allowed)
        except SampanError as error:
            raise make_failure(error) from error
        if request.SourcePolicy:
            raise Unsupported(
                "rule-based source policies are not supported: use the --policy flag of buildx"
            )
        check_targets(build.exports)
        solved: FrontendResult | None
        if request.Frontend:
            solved = await self.bridge.run_frontend(
                build, request.Frontend, request.FrontendAttrs, request.FrontendInputs
            )
        elif request.definition is not None:
            solved = await self.bridge.run_definition(build, request.definition)
        else:
            solved = await build.returned
        if solved is None:
            return {}
        build.provenance = solved.attestation_inputs
        metadata = {**solved.response, **await self.bridge.export_caches(build, solved)}
        if solved.state.image is None:
            return {name: value.decode() for name, value in solved.metadata.items()}
        states = solved.platforms or {solved.state.image.spec.platform: solved.state}
        result = BuildResult(
            images={
                platform: state.image
                for platform, state in states.items()
                if state.image is not None
            },
            by_platform=bool(solved.platforms),
            reference=request.Ref,
            attestation_inputs=solved.attestation_inputs,
            epoch_ns=solved.epoch_ns,
        )
        response = await self.exporter.export(
            result, exporters, session=build.session, vertices=build.vertices
        )
        return {**response, **metadata}

    async def watch(self, reference: str) -> AsyncIterator[StatusResponse]:
        """Yield the progress of a running build, or the log of one in the history.

        Raises NoSuchRunningBuild.
        """
        if reference not in self.bridge.running:
            with suppress(NotFound):
                for update in await self.history.read_log(reference):
                    yield update
                return
        build = await self.bridge.running.get(reference)
        async for update in build.log.watch():
            yield update
