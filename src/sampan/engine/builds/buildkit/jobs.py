"""A job is one unit of work within a build: a Dockerfile, a definition, a container or a scan.

A job has a scratch directory and the client's secrets, SSH agents, registry credentials and source
policy. A request without a session (a client that only posts its context) has only the directory.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec import Struct

from sampan.builder.build import Builder
from sampan.builder.build_spec import BuildSpec
from sampan.builder.cache.imports import ImportedCache
from sampan.builder.cache.namespace import NAMESPACE_ARGUMENT
from sampan.builder.cache.records import SolvedStep
from sampan.builder.files.context import ContextTree
from sampan.builder.ops.tools import StepTools
from sampan.builder.results import ImageState
from sampan.builder.secrets import ClientSecrets
from sampan.builder.solver import Solver
from sampan.engine.builds.bases import CredentialSource, RequestCredentials
from sampan.engine.builds.buildkit.build_call import BuildCall
from sampan.engine.builds.buildkit.frontends.options import DEFAULT_HOSTNAME
from sampan.engine.builds.buildkit.session.attachables import (
    SessionAgents,
    SessionCredentials,
    SessionSecrets,
)
from sampan.engine.builds.buildkit.session.client_store import make_store_finder
from sampan.engine.builds.buildkit.session.policy import SessionPolicy
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.builds import Builds, read_remote_context
from sampan.engine.builds.caches import INLINE, LOCAL, CacheOption
from sampan.engine.builds.remote import UrlDownloader
from sampan.errors import SampanError
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.structs import BaseComponent
from sampan.store.images import Image
from sampan.wire.containers import HostSettings


class BuildJob(BaseComponent, kw_only=True):
    """The resources of one job. Everything on `stack` is released when the job ends."""

    builds: Builds
    sessions: ClientSessions
    call: BuildCall
    stack: AsyncExitStack
    scratch: Path
    client_secrets: ClientSecrets
    credentials: CredentialSource
    policy: SessionPolicy | None
    downloader: UrlDownloader

    def make_builder(
        self, imports: Sequence[ImportedCache] = (), base_images: dict[str, Image] | None = None
    ) -> Builder:
        """Return a builder that also uses the caches `imports`, and fills `base_images`."""
        namespace = self.call.cache_namespace
        policy = self.policy
        return self.builds.make_builder(
            self.credentials,
            imports=imports,
            namespace=namespace,
            base_images=base_images,
            policy=policy,
        )

    async def resolve_image(self, name: str) -> Image:
        """Return an image to run, pulling it if it is missing."""
        bases = self.make_builder().base_images
        emit = self.call.vertices.stage(0)
        return await bases.resolve(name, platform=None, pull=False, emit=emit)

    async def open_steps(
        self, host: HostSettings, imports: Sequence[ImportedCache] = ()
    ) -> tuple[StepTools, Solver]:
        """Return the tools and solver for non-Dockerfile steps; they close when the job ends."""
        spec = BuildSpec(
            build_args={NAMESPACE_ARGUMENT: self.call.cache_namespace},
            host=host,
            secrets=self.client_secrets,
            entitlements=self.call.entitlements,
            hostname=DEFAULT_HOSTNAME,
            keep=self.call.retain_snapshot,
        )
        builder = self.make_builder(imports)
        opened = builder.open_solver(spec, downloader=self.downloader, scratch=self.scratch)
        return await self.stack.enter_async_context(opened)

    async def open_context(self, path: Path, dockerfile: str = "") -> tuple[ContextTree, str]:
        """Read a fetched directory, tar or Dockerfile; return it and its Dockerfile's name."""
        tree, name = await self.builds.workers.run(
            read_remote_context, path, self.scratch, dockerfile
        )
        return self.stack.enter_context(tree), name

    async def import_caches(self, options: Sequence[CacheOption]) -> list[ImportedCache]:
        """Read the --cache-from caches; skip an unreadable cache with a warning."""
        warn = self.call.vertices.warn
        stores = make_store_finder(self.sessions, self.call, self.builds.workers)
        return await self.builds.caches.import_caches(options, self.credentials, warn, stores)

    async def export_caches(
        self, steps: Sequence[SolvedStep], states: Sequence[ImageState]
    ) -> dict[str, str]:
        """Export the non-inline --cache-to targets, and return the response entries.

        With several local targets, each also gets the entry `cache.manifest:DEST`. A failed export
        raises, or only warns if the target has `ignore-error`.
        """
        call = self.call
        response: dict[str, str] = {}
        write = self.builds.caches.export_cache
        stores = make_store_finder(self.sessions, call, self.builds.workers)
        for target in call.exports:
            if target.kind == INLINE:
                continue
            try:
                with call.vertices.start_vertex(f"exporting cache to {target.kind}"):
                    entries = await write(target, steps, states, self.credentials, stores)
            except (SampanError, OSError) as error:
                if not target.ignores_errors:
                    raise
                call.vertices.warn(f"the build cache was not written: {error}")
                continue
            response.update(entries)
            if (
                entries and sum(export.kind == LOCAL for export in call.exports) > 1
            ):  # BuildKit reports only one cache manifest
                response[f"cache.manifest:{target.require('dest')}"] = entries["cache.manifest"]
        return response


class BuildJobs(Struct, frozen=True):
    builds: Builds
    sessions: ClientSessions

    @asynccontextmanager
    async def open(self, call: BuildCall) -> AsyncIterator[BuildJob]:
        """Yield a new job.

        On exit, close its SSH agent sockets and remove its scratch directory.
        """
        async with self.builds.scratch_directory() as scratch, AsyncExitStack() as stack:
            client_secrets = ClientSecrets()
            policy = None
            credentials: CredentialSource = RequestCredentials({})
            if call.session:
                get_caller = partial(self.sessions.get, call.session)
                agents = SessionAgents(get_caller, scratch)
                stack.push_async_callback(run_shielded, agents.aclose, what="ssh agents of a build")
                client_secrets = ClientSecrets(SessionSecrets(get_caller), agents)
                credentials = SessionCredentials(get_caller)
                if call.policy:
                    policy = SessionPolicy(partial(self.sessions.get, call.policy))
            yield BuildJob(
                builds=self.builds,
                sessions=self.sessions,
                call=call,
                stack=stack,
                scratch=scratch,
                client_secrets=client_secrets,
                credentials=credentials,
                policy=policy,
                downloader=UrlDownloader(scratch, self.builds.workers, client_secrets, policy),
            )
