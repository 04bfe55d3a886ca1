"""One build, from the source to the pushed image.

    fetch the ref -> pack the context -> POST /build -> push by the repository's name -> digest

Builds of all accounts share one engine. Each sees what the source's holder (the account that linked
it) may pull at that moment, and the cache that its own builds left there (see engine.py). The
engine has the image by its repository's name only while it is pushed. Only the cache remains:

    builds.invalid/HASH     the last result of one account, repository and Dockerfile, and each
                            earlier stage under a numbered tag. No registry can have this name
                            (RFC 6761), so no Dockerfile can reference it

Failures are returned as an outcome with a reason, not raised. `failed` means a problem in the
repository (Dockerfile, rules); `error` means an external problem (source or engine unreachable).
Cancelling the task stops git and the engine's build. The scratch directory is always removed.
"""

import asyncio
import hashlib
import logging
import re
import shutil
import tempfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct
from sqlalchemy import Connection

from sampan.errors import InvalidArgument, SampanError
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.accounts.scopes import PULL, PUSH, REPOSITORY, Grant
from sampan.hub.accounts.signing import Signer
from sampan.hub.accounts.users import Principal
from sampan.hub.auth.access import SERVICE
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.checkout import Checkout
from sampan.hub.automation.builds.context import pack
from sampan.hub.automation.builds.engine import (
    CACHE_NAMESPACE_ARG,
    BuildEngineClient,
    EngineBuildRequest,
)
from sampan.hub.automation.builds.logs import FLUSH_INTERVAL_S, BuildLogs, LogWriter
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.sources import GitBuildSource
from sampan.hub.automation.builds.stages import StageImages
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.automation.rights import require_holder
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.git import GitFailed
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

_UNUSED_ARGS_WARNING = re.compile(
    r"(\[Warning\] One or more build-args \[)(.*)(\] were not consumed\n)"
)
CACHE_HOST = "builds.invalid"
FETCH_TIMEOUT_S = 900
PUSH_TIMEOUT_S = 1800
MAX_PUSH_ATTEMPTS = 3


class BuildTokens(Struct, frozen=True):
    """Signs the registry tokens that the engine uses for a build, valid for `ttl_s`."""

    signer: Signer

    def sign_pull_token(self, caller: Principal, ttl_s: int) -> str:
        """Sign an identity token for whatever the caller may pull at the time of its use."""
        return self.signer.sign_refresh_token(
            caller.name, scope=TokenScope.READ, stamp=caller.stamp, ttl_s=ttl_s
        )

    def sign_push_token(self, caller: Principal, repository: str, ttl_s: int) -> str:
        """Sign a registry token with which a build pushes to this repository alone."""
        grant = Grant(REPOSITORY, repository, (PULL, PUSH))
        return self.signer.sign_registry_token(
            caller.name, SERVICE, [grant], ttl_s=ttl_s, token_id=caller.token_id
        )


class AutomatedBuildOutcome(Struct, frozen=True):
    state: BuildStatus
    reason: str = ""
    digest: str = ""


class BuildFailed(InvalidArgument):
    """An error that the engine reported for the Dockerfile or the push."""


class _AuthorizedSource(Struct, frozen=True):
    """A source with the caller whose rights it is built with."""

    source: GitBuildSource
    caller: Principal
    repository: HubRepository


class AutomatedBuildExecutor(BaseComponent, kw_only=True):
    """Carries out builds, several at once. `registry` is the hub as the engine reaches it."""

    registry: str
    registry_names: frozenset[str]  # hosts that get the pull token of the source's holder
    scratch: Path
    timeout_s: int
    database: HubDatabase
    workers: Workers
    cipher: SecretCipher
    checkout: Checkout
    engine: BuildEngineClient
    logs: BuildLogs
    tokens: BuildTokens

    async def run(self, build: AutomatedBuild) -> AutomatedBuildOutcome:
        """Fetch, build and push, writing the build log.

        Build failures are returned, not raised. The log always ends with the outcome and is
        flushed, even if the task is cancelled.
        """
        out = self.logs.make_writer(build.id)
        out.write_line(f"Build {build.id}: {build.source_type} {build.source_ref} to :{build.tag}")
        outcome = AutomatedBuildOutcome(BuildStatus.CANCELLED, "cancelled")
        try:
            async with background_tasks() as tasks:
                tasks.create_task(_flush_periodically(out))
                outcome = await self._try_build(build, out)
        finally:
            out.write_line(
                f"{outcome.state.capitalize()}{': ' * bool(outcome.reason)}{outcome.reason}"
            )
            await run_shielded(out.flush, what="log of a build")
        return outcome

    async def _try_build(self, build: AutomatedBuild, out: LogWriter) -> AutomatedBuildOutcome:
        """Run the build within its time limit, and turn any failure into an outcome.

        InvalidArgument gives FAILED. A timeout or any other error gives ERROR; an unexpected
        exception is also logged.
        """
        try:
            async with asyncio.timeout(self.timeout_s):
                digest = await self._build(build, out)
            return AutomatedBuildOutcome(BuildStatus.SUCCESS, digest=digest)
        except TimeoutError:
            return AutomatedBuildOutcome(BuildStatus.ERROR, f"timed out after {self.timeout_s} s")
        except InvalidArgument as error:
            return AutomatedBuildOutcome(BuildStatus.FAILED, error.message)
        except SampanError as error:
            return AutomatedBuildOutcome(BuildStatus.ERROR, error.message)
        except Exception:  # one failing build must not affect the others
            log.exception("build broke build=%s", build.id)
            return AutomatedBuildOutcome(
                BuildStatus.ERROR, "internal error; see the hub's log for details"
            )

    async def _build(self, build: AutomatedBuild, out: LogWriter) -> str:
        """Fetch, build and push; return the image's digest.

        Always removes its scratch directory.
        """
        source = (await self._authorize(build)).source
        scratch_name = await self.workers.run(
            tempfile.mkdtemp, prefix=f"{build.id}-", dir=self.scratch
        )
        scratch = Path(scratch_name)
        try:
            context = await self._fetch_context(build, source, scratch, out)
            image = await self._build_image(build, context, out)
        finally:
            await run_shielded(
                lambda: self.workers.run(shutil.rmtree, scratch, ignore_errors=True),
                what="scratch of a build",
            )
        return await self._push(build, image, out)

    async def _authorize(self, build: AutomatedBuild) -> _AuthorizedSource:
        """Read the source and its holder's current rights; called before each step.

        Raises SourceNotLinked or HolderLostAccess.
        """

        def load(connection: Connection) -> _AuthorizedSource:
            source = sources.get(connection, build.repository_id)
            return _AuthorizedSource(
                source, *require_holder(connection, source.linked_by, build.repository_id)
            )

        return await self.database.read(load)

    async def _fetch_context(
        self, build: AutomatedBuild, source: GitBuildSource, scratch: Path, out: LogWriter
    ) -> Path:
        """Check out the build's ref and return the path of its packed context.

        Records the commit in the database. Writes progress, git errors and a warning about Git LFS
        pointers to the build log. Raises TimeoutError after FETCH_TIMEOUT_S.
        """
        remote = parse_remote(source.url, self.checkout.directories)
        key = self.cipher.decrypt(source.deploy_key) if source.deploy_key else ""
        out.write_line(f"Fetching {source.url}")
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_S):
                tree = await self.checkout.check_out(remote, build.ref, scratch, key=key)
        except GitFailed as error:
            out.write(error.message + "\n")
            raise
        out.write_line(f"At commit {tree.commit}")
        await self.database.write(queue.record_commit, build.id, tree.commit)
        context = scratch / "context.tar"
        pointers = await self.workers.run(
            pack, tree.path, build.build_context, build.dockerfile, context
        )
        if pointers:
            out.write_line(
                "Warning: the hub doesn't fetch from Git LFS. The build gets only a pointer"
                f" for {len(pointers)} of its files, such as {pointers[0]!r}"
            )
        return context

    async def _build_image(self, build: AutomatedBuild, context: Path, out: LogWriter) -> str:
        """Build the image with the holder's pull rights, log the output, and return the image ID.

        With caching, reuses the cache's images and tags the new stages. Raises HolderLostAccess, or
        BuildFailed if the engine reports an error or no ID.
        """
        authorized = await self._authorize(build)
        host = self.registry
        token = self.tokens.sign_pull_token(authorized.caller, self.timeout_s)
        cache = self._derive_cache_name(build, authorized) if build.build_caching else ""
        request = EngineBuildRequest(
            cache_tag=cache,
            cache_from=await self.engine.tags(cache) if cache else (),
            cache_namespace=self._derive_cache_namespace(authorized),
            dockerfile=build.dockerfile,
            build_args=sources.read_arguments(authorized.source, self.cipher),
            registries={
                name: {"identitytoken": token, "serveraddress": name}
                for name in self.registry_names
            },
        )
        out.write_line(
            f"Building {host}/{authorized.repository.path}:{build.tag} with {build.dockerfile}"
        )
        stages = StageImages()
        aux = await _log_stream(self.engine.build(context, request), out, stages)
        if "ID" not in aux:
            raise BuildFailed("the engine didn't report the ID of the built image")
        if cache:
            await self._tag_stages(stages.images, cache)
        return str(aux["ID"])

    async def _tag_stages(self, stages: Sequence[str], cache: str) -> None:
        """Tag the stages' images as `cache:stage-N`, so that the next build can reuse their steps.

        Stops at the first failure and only logs it.
        """
        try:
            for number, image in enumerate(stages):
                await self.engine.tag(image, cache, f"stage-{number}")
        except SampanError as error:  # only causes cache misses in the next build
            log.info(fields("stages of a build not kept", cache=cache, reason=error.message))

    def _derive_cache_namespace(self, authorized: _AuthorizedSource) -> str:
        """Return the holder's cache namespace; a later account of the same name gets another."""
        account = authorized.caller.account
        return _hash(self.registry, authorized.caller.name, account and account.created_ns)

    def _derive_cache_name(self, build: AutomatedBuild, authorized: _AuthorizedSource) -> str:
        """Return the cache's image name, specific to holder, repository, context and Dockerfile."""
        repository_key = (authorized.repository.id, authorized.repository.created_ns)
        dockerfile_key = (build.build_context, build.dockerfile)
        namespace = self._derive_cache_namespace(authorized)
        return f"{CACHE_HOST}/{_hash(namespace, *repository_key, *dockerfile_key)}"

    async def _push(self, build: AutomatedBuild, image: str, out: LogWriter) -> str:
        """Push the image under the build's tag and return its digest; always untag it afterwards.

        Retries, MAX_PUSH_ATTEMPTS times in total, if another build moves the tag meanwhile. Raises
        BuildFailed, HolderLostAccess, or TimeoutError after PUSH_TIMEOUT_S.
        """
        authorized = await self._authorize(build)
        host = self.registry
        name = f"{host}/{authorized.repository.path}"
        out.write_line(f"Pushing {name}:{build.tag}")
        token = self.tokens.sign_push_token(
            authorized.caller, authorized.repository.path, PUSH_TIMEOUT_S
        )
        credentials = {"registrytoken": token, "serveraddress": host}
        try:
            async with asyncio.timeout(PUSH_TIMEOUT_S):
                image_id = await self.engine.get_image_id(image)
                for _ in range(MAX_PUSH_ATTEMPTS):
                    await self.engine.tag(image, name, build.tag)
                    aux = await _log_stream(self.engine.push(name, build.tag, credentials), out)
                    if await self.engine.get_image_id(f"{name}:{build.tag}") == image_id:
                        return str(aux.get("Digest", ""))
                    # Another build pulled the previous image and moved the tag, so retry.
            raise BuildFailed(f"other builds keep pulling {name}:{build.tag}: try again")
        finally:
            await run_shielded(
                lambda: self._untag(f"{name}:{build.tag}"), what="name of a built image"
            )

    async def _untag(self, reference: str) -> None:
        """Remove the tag from the engine, logging a failure instead of raising it."""
        try:
            await self.engine.untag(reference)
        except SampanError as error:  # no build can use the image; it only wastes space
            log.info(fields("built image keeps its name", image=reference, reason=error.message))


def _hash(*parts: object) -> str:
    """Return a 32-digit hexadecimal hash of the parts."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]


async def _log_stream(
    messages: AsyncIterator[dict[str, Any]], out: LogWriter, stages: StageImages | None = None
) -> dict[str, Any]:
    """Write a stream's messages to the build log and to `stages`; return the last `aux`, or {}.

    Raises BuildFailed at the first `error` message, after logging it.
    """
    aux: dict[str, Any] = {}
    async for message in messages:
        if "error" in message:
            out.write(f"{message['error']}\n")
            raise BuildFailed(str(message["error"]).strip())
        if isinstance(message.get("aux"), dict):
            aux = message["aux"]
        if stages is not None:
            stages.feed(str(message.get("stream", "")))
        out.write(_format_message(message))
    return aux


def _format_message(message: dict[str, Any]) -> str:
    """Return a message's `stream` or `status` text for the log; "" for progress bars and others.

    The hub's own build argument is removed from the warning about unused arguments.
    """
    if "stream" in message:
        return _UNUSED_ARGS_WARNING.sub(_drop_internal_argument, str(message["stream"]))
    if "status" in message and not message.get("progressDetail"):
        prefix = f"{message['id']}: " if message.get("id") else ""
        return f"{prefix}{message['status']}\n"
    return ""


def _drop_internal_argument(match: re.Match[str]) -> str:
    """Return the warning about unused arguments without the hub's own; "" if none remain."""
    names = " ".join(name for name in match[2].split() if name != CACHE_NAMESPACE_ARG)
    return f"{match[1]}{names}{match[3]}" if names else ""


async def _flush_periodically(out: LogWriter) -> None:
    """Flush the log writer every FLUSH_INTERVAL_S, until cancelled."""
    while True:
        await asyncio.sleep(FLUSH_INTERVAL_S)
        await out.flush()
