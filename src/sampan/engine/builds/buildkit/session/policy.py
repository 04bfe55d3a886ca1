"""The client's source policy, queried over its session; see source_policy.SourcePolicy.

The engine sends a source. The client allows it, denies it with reasons, converts it to another
source, or requests metadata such as the digest. In the last case, the engine resolves the metadata
and sends the source again.
"""

from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from sampan.builder.git_url import GitUrl
from sampan.engine.builds.source_policy import ImageFacts, SourceDenied
from sampan.errors import Unsupported
from sampan.oci.platform import Platform, host_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.rpc.calls import GrpcCaller, ask
from sampan.wire.buildkit.common import PlatformMessage, SourceOp
from sampan.wire.buildkit.policy import (
    CHECK,
    GitMeta,
    HttpMeta,
    ImageMeta,
    MetaWish,
    PolicyAction,
    PolicyReply,
    PolicyRequest,
    SourceMeta,
)
from sampan.wire.buildkit.protobuf import decode, encode

_IMAGE = "docker-image://"
_FULL_URL = "git.fullurl"
_MOST_QUESTIONS = 10  # BuildKit's limit on metadata requests per source

Learn = Callable[[], Awaitable[SourceMeta]]


class PolicyWantsMore(Unsupported):
    def __init__(self, source: str, what: str) -> None:
        super().__init__(
            f"the policy asks for {what} of {source}, which this engine can't provide",
            hint="--policy disabled=true builds without policies",
        )


class SessionPolicy:
    def __init__(self, caller: Callable[[], Awaitable[GrpcCaller]]) -> None:
        self._caller = caller

    async def check_image(
        self,
        name: Reference,
        platform: Platform | None,
        learn: Callable[[], Awaitable[ImageFacts]],
    ) -> Reference:
        """Check an image against the policy, and return the reference to use instead or `name`.

        Raises SourceDenied, or PolicyRequestUnsupported if the replacement is not an image.
        """
        wanted = platform or host_platform()
        told = PlatformMessage(wanted.architecture, wanted.os, wanted.variant)

        async def find() -> SourceMeta:
            facts = await learn()
            return SourceMeta(Image=ImageMeta(facts.digest, facts.config))

        source = SourceOp(f"{_IMAGE}{name}")
        other = await self._check(source, told, find)
        if other is None:
            return name
        if not other.identifier.startswith(_IMAGE):
            raise PolicyWantsMore(source.identifier, f"{other.identifier} instead")
        return parse_reference(other.identifier.removeprefix(_IMAGE))

    async def check_directory(self, name: str) -> None:
        """Check a client directory against the policy. Raises SourceDenied."""

        async def find() -> SourceMeta:
            return SourceMeta()

        await self._check_fixed(SourceOp(f"local://{name}"), find)

    async def check_file(self, url: str, learn: Callable[[], Awaitable[str]]) -> None:
        """Check a URL against the policy; `resolve` returns its checksum. Raises SourceDenied."""

        async def find() -> SourceMeta:
            return SourceMeta(HTTP=HttpMeta(await learn()))

        await self._check_fixed(SourceOp(url), find)

    async def check_repository(self, url: GitUrl, learn: Callable[[], Awaitable[str]]) -> None:
        """Check a Git repository against the policy; `resolve` returns its commit.

        Raises SourceDenied.
        """

        async def find() -> SourceMeta:
            return SourceMeta(Git=GitMeta(await learn(), url.ref))

        place = url.remote.rpartition("://")[2]
        fragment = f"{url.ref}:{url.subdir}" if url.subdir else url.ref
        identifier = f"git://{place}#{fragment}" if fragment else f"git://{place}"
        await self._check_fixed(SourceOp(identifier, {_FULL_URL: url.remote}), find)

    async def _check_fixed(self, source: SourceOp, learn: Learn) -> None:
        """Check a source that cannot be converted.

        Raises SourceDenied, or PolicyRequestUnsupported if the policy converts the source.
        """
        other = await self._check(source, None, learn)
        if other is not None and other.identifier != source.identifier:
            raise PolicyWantsMore(source.identifier, f"{other.identifier} instead")

    async def _check(
        self, source: SourceOp, platform: PlatformMessage | None, learn: Learn
    ) -> SourceOp | None:
        """Query the policy until it decides; return the replacement source, or None if allowed.

        Raises SourceDenied or PolicyRequestUnsupported.
        """
        caller = await self._caller()
        meta = SourceMeta(Source=source)
        for _ in range(_MOST_QUESTIONS):
            answer = await ask(caller, CHECK, encode(PolicyRequest(platform, meta)))
            reply = decode(PolicyReply, answer)
            if reply.request is None:
                break
            _check_wish(source.identifier, reply.request)
            meta = replace(await learn(), Source=source)
        else:
            raise PolicyWantsMore(source.identifier, "too many rounds of metadata")
        decision = reply.decision
        if decision is not None and decision.action == PolicyAction.CONVERT:
            return decision.update
        if decision is None or decision.action != PolicyAction.ALLOW:
            reasons = [message.message for message in decision.denyMessages] if decision else []
            raise SourceDenied(source.identifier, reasons)
        return None


def _check_wish(source: str, wish: MetaWish) -> None:
    """Raise PolicyRequestUnsupported if this engine can't provide the requested metadata."""
    if wish.Image is not None and (wish.Image.AttestationChain or wish.Image.ResolveAttestations):
        raise PolicyWantsMore(source, "signatures and attestations")
    if wish.Git is not None and wish.Git.ReturnObject:
        raise PolicyWantsMore(source, "signed commits")
    if wish.HTTP is not None and wish.HTTP.ChecksumRequest is not None:
        raise PolicyWantsMore(source, "a signature")
