"""One build, from the source to the pushed image.

    fetch the ref -> pack the context -> POST /build -> push by the repository's name -> digest

Builds of all accounts share one engine. Each sees what the account that linked its source may pull
at that moment, and steps and cache directories that its own builds left there (engine.py says how).
The engine has the image by its repository's name only while it is pushed. Only the cache remains:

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
from sampan.hub.automation.builds.engine import CACHE_SPACE, Engine, Recipe
from sampan.hub.automation.builds.logs import FLUSH_EVERY_S, BuildLogs, LogWriter
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.sources import GitBuildSource
from sampan.hub.automation.builds.stages import StageImages
from sampan.hub.automation.rights import get_actor
from sampan.hub.automation.sealing import SecretSealer
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import tasks_beside
from sampan.lib.concurrency.workers import Workers
from sampan.lib.git import GitFailed
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator

log = logging.getLogger(__name__)

_UNUSED = re.compile(r"(\[Warning\] One or more build-args \[)(.*)(\] were not consumed\n)")
CACHE_HOST = "builds.invalid"
FETCH_LIMIT_S = 900
PUSH_LIMIT_S = 1800
PUSHES = 3


class BuildTokens(Struct, frozen=True):
    """Signs the registry tokens that the engine uses for a build, valid for `ttl_s`."""

    signer: Signer

    def to_pull(self, caller: Principal, life_s: int) -> str:
        """Sign an identity token for whatever the caller may pull at the time of its use."""
        return self.signer.refresh_token(
            caller.name, scope=TokenScope.READ, stamp=caller.stamp, life_s=life_s
        )

    def to_push(self, caller: Principal, repository: str, life_s: int) -> str:
        """Sign a registry token with which a build pushes to this repository alone."""
        grant = Grant(REPOSITORY, repository, (PULL, PUSH))
        return self.signer.registry_token(
            caller.name, SERVICE, [grant], life_s=life_s, token_id=caller.token_id
        )


class Ending(Struct, frozen=True):
    state: BuildStatus
    reason: str = ""
    digest: str = ""


class BuildFailed(InvalidArgument):
    """An error that the engine reported for the Dockerfile or the push."""


class _Permit(Struct, frozen=True):
    """A source with the caller whose rights it is built with."""

    source: GitBuildSource
    caller: Principal
    repository: HubRepository


class BuildWork(Collaborator, kw_only=True):
    """Carries out builds, several at once. `registry` is the hub as the engine reaches it."""

    registry: str
    registry_names: frozenset[str]  # hosts from which a build pulls with its holder's rights
    scratch: Path
    limit_s: int
    database: HubDatabase
    workers: Workers
    sealer: SecretSealer
    checkout: Checkout
    engine: Engine
    logs: BuildLogs
    tokens: BuildTokens

    async def run(self, build: AutomatedBuild) -> Ending:
        """Fetch, build and push, writing the build log. Build failures are returned, not raised."""
        out = self.logs.writer(build.id)
        out.line(f"Build {build.id}: {build.source_type} {build.source_ref} to :{build.tag}")
        ending = Ending(BuildStatus.CANCELLED, "cancelled")
        try:
            async with tasks_beside() as tasks:
                tasks.create_task(_flush_often(out))
                ending = await self._try_build(build, out)
        finally:
            out.line(f"{ending.state.capitalize()}{': ' * bool(ending.reason)}{ending.reason}")
            await run_shielded(out.flush, what="log of a build")
        return ending

    async def _try_build(self, build: AutomatedBuild, out: LogWriter) -> Ending:
        """Run the build within its time limit, and turn any failure into an outcome."""
        try:
            async with asyncio.timeout(self.limit_s):
                digest = await self._build(build, out)
            return Ending(BuildStatus.SUCCESS, digest=digest)
        except TimeoutError:
            return Ending(BuildStatus.ERROR, f"timed out after {self.limit_s} s")
        except InvalidArgument as error:
            return Ending(BuildStatus.FAILED, error.message)
        except SampanError as error:
            return Ending(BuildStatus.ERROR, error.message)
        except Exception:  # one failing build must not affect the others
            log.exception("build broke build=%s", build.id)
            return Ending(BuildStatus.ERROR, "internal error; see the hub's log for details")

    async def _build(self, build: AutomatedBuild, out: LogWriter) -> str:
        """Fetch, build and push; return the image's digest."""
        source = (await self._check_rights(build)).source
        made = await self.workers.run(tempfile.mkdtemp, prefix=f"{build.id}-", dir=self.scratch)
        scratch = Path(made)
        try:
            context = await self._fetch_context(build, source, scratch, out)
            image = await self._build_image(build, context, out)
        finally:
            await run_shielded(
                lambda: self.workers.run(shutil.rmtree, scratch, ignore_errors=True),
                what="scratch of a build",
            )
        return await self._push(build, image, out)

    async def _check_rights(self, build: AutomatedBuild) -> _Permit:
        """Read the source and its rights; called before each step. Raises LostRight."""

        def work(connection: Connection) -> _Permit:
            source = sources.get(connection, build.repository_id)
            return _Permit(source, *get_actor(connection, source.linked_by, build.repository_id))

        return await self.database.read(work)

    async def _fetch_context(
        self, build: AutomatedBuild, source: GitBuildSource, scratch: Path, out: LogWriter
    ) -> Path:
        """Check out the build's ref and return the path of its packed context."""
        remote = parse_remote(source.url, self.checkout.folders)
        key = self.sealer.open(source.deploy_key) if source.deploy_key else ""
        out.line(f"Fetching {source.url}")
        try:
            async with asyncio.timeout(FETCH_LIMIT_S):
                tree = await self.checkout.tree(remote, build.ref, scratch, key=key)
        except GitFailed as error:
            out.write(error.message + "\n")
            raise
        out.line(f"At commit {tree.commit}")
        await self.database.write(queue.note_commit, build.id, tree.commit)
        context = scratch / "context.tar"
        pointers = await self.workers.run(
            pack, tree.path, build.build_context, build.dockerfile, context
        )
        if pointers:
            out.line(
                "Warning: the hub doesn't fetch from Git LFS. The build gets only a pointer"
                f" for {len(pointers)} of its files, such as {pointers[0]!r}"
            )
        return context

    async def _build_image(self, build: AutomatedBuild, context: Path, out: LogWriter) -> str:
        """Build the image and return its id."""
        permit = await self._check_rights(build)
        host = self.registry
        token = self.tokens.to_pull(permit.caller, self.limit_s)
        cache = self._name_cache(build, permit) if build.build_caching else ""
        recipe = Recipe(
            cache=cache,
            steps_of=await self.engine.tags(cache) if cache else (),
            cache_space=self._name_cache_space(permit),
            dockerfile=build.dockerfile,
            arguments=sources.read_arguments(permit.source, self.sealer),
            registries={
                name: {"identitytoken": token, "serveraddress": name}
                for name in self.registry_names
            },
        )
        out.line(f"Building {host}/{permit.repository.path}:{build.tag} with {build.dockerfile}")
        stages = StageImages()
        aux = await _follow(self.engine.build(context, recipe), out, stages)
        if "ID" not in aux:
            raise BuildFailed("the engine didn't report the ID of the built image")
        if cache:
            await self._keep(stages.found, cache)
        return str(aux["ID"])

    async def _keep(self, stages: Sequence[str], cache: str) -> None:
        """Tag the stages' images so that the next build can reuse their steps. Logs failures."""
        try:
            for number, image in enumerate(stages):
                await self.engine.tag(image, cache, f"stage-{number}")
        except SampanError as error:  # only causes cache misses in the next build
            log.info(fields("stages of a build not kept", cache=cache, reason=error.message))

    def _name_cache_space(self, permit: _Permit) -> str:
        """Return the holder's cache namespace; a later account of the same name gets another."""
        account = permit.caller.account
        return _hash(self.registry, permit.caller.name, account and account.created_ns)

    def _name_cache(self, build: AutomatedBuild, permit: _Permit) -> str:
        """Return the image name under which the engine keeps this build's cache."""
        made = (permit.repository.id, permit.repository.created_ns)
        place = (build.build_context, build.dockerfile)
        return f"{CACHE_HOST}/{_hash(self._name_cache_space(permit), *made, *place)}"

    async def _push(self, build: AutomatedBuild, image: str, out: LogWriter) -> str:
        """Push the image under the build's tag, untag it in the engine, and return its digest.

        Raises BuildFailed, HolderLostAccess, or TimeoutError after PUSH_TIMEOUT_S.
        """
        permit = await self._check_rights(build)
        host = self.registry
        name = f"{host}/{permit.repository.path}"
        out.line(f"Pushing {name}:{build.tag}")
        token = self.tokens.to_push(permit.caller, permit.repository.path, PUSH_LIMIT_S)
        credentials = {"registrytoken": token, "serveraddress": host}
        try:
            async with asyncio.timeout(PUSH_LIMIT_S):
                wanted = await self.engine.image_id(image)
                for _ in range(PUSHES):
                    await self.engine.tag(image, name, build.tag)
                    aux = await _follow(self.engine.push(name, build.tag, credentials), out)
                    if await self.engine.image_id(f"{name}:{build.tag}") == wanted:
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


async def _follow(
    messages: AsyncIterator[dict[str, Any]], out: LogWriter, stages: StageImages | None = None
) -> dict[str, Any]:
    """Log the messages of a stream and return the last `aux`. Raises BuildFailed."""
    aux: dict[str, Any] = {}
    async for message in messages:
        if "error" in message:
            out.write(f"{message['error']}\n")
            raise BuildFailed(str(message["error"]).strip())
        if isinstance(message.get("aux"), dict):
            aux = message["aux"]
        if stages is not None:
            stages.see(str(message.get("stream", "")))
        out.write(_format_message(message))
    return aux


def _format_message(message: dict[str, Any]) -> str:
    """Return a message's text for the log, leaving out progress bars."""
    if "stream" in message:
        return _UNUSED.sub(_drop_own_argument, str(message["stream"]))
    if "status" in message and not message.get("progressDetail"):
        before = f"{message['id']}: " if message.get("id") else ""
        return f"{before}{message['status']}\n"
    return ""


def _drop_own_argument(match: re.Match[str]) -> str:
    """Remove the hub's own build argument from Docker's warning about unused ones."""
    names = " ".join(name for name in match[2].split() if name != CACHE_SPACE)
    return f"{match[1]}{names}{match[3]}" if names else ""


async def _flush_often(out: LogWriter) -> None:
    while True:
        await asyncio.sleep(FLUSH_EVERY_S)
        await out.flush()
