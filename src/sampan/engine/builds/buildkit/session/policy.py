"""The client's source policy, queried over its session; see source_policy.SourcePolicy.

The engine sends a source. The client allows it, denies it with reasons, converts it to another
source, or requests metadata such as the digest. In the last case, the engine resolves the metadata
and sends the source again.
"""

from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from sampan.builder.git_url import GitUrl
from sampan.engine.builds.source_policy import SourceDenied, SourceImageMetadata
from sampan.errors import Unsupported
from sampan.oci.platform import Platform, host_platform
from sampan.oci.reference import Reference, parse_reference
from sampan.rpc.calls import GrpcCaller, call_unary
from sampan.wire.buildkit.common import PlatformMessage, SourceOp
from sampan.wire.buildkit.policy import (
    CHECK,
    GitMeta,
    HttpMeta,
    ImageMeta,
    PolicyAction,
    PolicyReply,
    PolicyRequest,
    SourceMeta,
    SourceMetaRequest,
)
from sampan.wire.buildkit.protobuf import decode, encode

_IMAGE_SCHEME = "docker-image://"
_FULL_URL_ATTR = "git.fullurl"
_MAX_METADATA_REQUESTS = 10  # BuildKit's limit on metadata requests per source

ResolveMetadata = Callable[[], Awaitable[SourceMeta]]


class PolicyRequestUnsupported(Unsupported):
    def __init__(self, source: str, requested: str) -> None:
        super().__init__(
            f"the policy asks for {requested} of {source}, which this engine can't provide",
            hint="--policy disabled=true builds without policies",
        )


class SessionPolicy:
    def __init__(self, get_caller: Callable[[], Awaitable[GrpcCaller]]) -> None:
        self._get_caller = get_caller

    async def check_image(
        self,
        name: Reference,
        platform: Platform | None,
        resolve: Callable[[], Awaitable[SourceImageMetadata]],
    ) -> Reference:
        """Check an image against the policy, and return the reference to use instead or `name`.

        Raises SourceDenied, or PolicyRequestUnsupported if the replacement is not an image.
        """
        target = platform or host_platform()
        platform_message = PlatformMessage(target.architecture, target.os, target.variant)

        async def resolve_metadata() -> SourceMeta:
            image = await resolve()
            return SourceMeta(Image=ImageMeta(image.digest, image.config))

        source = SourceOp(f"{_IMAGE_SCHEME}{name}")
        replacement = await self._check(source, platform_message, resolve_metadata)
        if replacement is None:
            return name
        if not replacement.identifier.startswith(_IMAGE_SCHEME):
            raise PolicyRequestUnsupported(source.identifier, f"{replacement.identifier} instead")
        return parse_reference(replacement.identifier.removeprefix(_IMAGE_SCHEME))

    async def check_directory(self, name: str) -> None:
        """Check a client directory against the policy. Raises SourceDenied."""

        async def resolve_metadata() -> SourceMeta:
            return SourceMeta()

        await self._check_without_conversion(SourceOp(f"local://{name}"), resolve_metadata)

    async def check_file(self, url: str, resolve: Callable[[], Awaitable[str]]) -> None:
        """Check a URL against the policy; `resolve` returns its checksum. Raises SourceDenied."""

        async def resolve_metadata() -> SourceMeta:
            return SourceMeta(HTTP=HttpMeta(await resolve()))

        await self._check_without_conversion(SourceOp(url), resolve_metadata)

    async def check_repository(self, url: GitUrl, resolve: Callable[[], Awaitable[str]]) -> None:
        """Check a Git repository against the policy; `resolve` returns its commit.

        Raises SourceDenied.
        """

        async def resolve_metadata() -> SourceMeta:
            return SourceMeta(Git=GitMeta(await resolve(), url.ref))

        location = url.remote.rpartition("://")[2]
        fragment = f"{url.ref}:{url.subdir}" if url.subdir else url.ref
        identifier = f"git://{location}#{fragment}" if fragment else f"git://{location}"
        await self._check_without_conversion(
            SourceOp(identifier, {_FULL_URL_ATTR: url.remote}), resolve_metadata
        )

    async def _check_without_conversion(self, source: SourceOp, resolve: ResolveMetadata) -> None:
        """Check a source that cannot be converted.

        Raises SourceDenied, or PolicyRequestUnsupported if the policy converts the source.
        """
        replacement = await self._check(source, None, resolve)
        if replacement is not None and replacement.identifier != source.identifier:
            raise PolicyRequestUnsupported(source.identifier, f"{replacement.identifier} instead")

    async def _check(
        self, source: SourceOp, platform: PlatformMessage | None, resolve: ResolveMetadata
    ) -> SourceOp | None:
        """Query the policy until it decides; return the replacement source, or None if allowed.

        Calls `resolve` for each metadata request. Raises SourceDenied, also if there is no
        decision, and PolicyRequestUnsupported for unavailable metadata or too many requests.
        """
        caller = await self._get_caller()
        meta = SourceMeta(Source=source)
        for _ in range(_MAX_METADATA_REQUESTS):
            response = await call_unary(caller, CHECK, encode(PolicyRequest(platform, meta)))
            reply = decode(PolicyReply, response)
            if reply.request is None:
                break
            _check_metadata_request(source.identifier, reply.request)
            meta = replace(await resolve(), Source=source)
        else:
            raise PolicyRequestUnsupported(source.identifier, "too many rounds of metadata")
        decision = reply.decision
        if decision is not None and decision.action == PolicyAction.CONVERT:
            return decision.update
        if decision is None or decision.action != PolicyAction.ALLOW:
            reasons = [message.message for message in decision.denyMessages] if decision else []
            raise SourceDenied(source.identifier, reasons)
        return None


def _check_metadata_request(source: str, request: SourceMetaRequest) -> None:
    """Raise PolicyRequestUnsupported if this engine can't provide the requested metadata."""
    if request.Image is not None and (
        request.Image.AttestationChain or request.Image.ResolveAttestations
    ):
        raise PolicyRequestUnsupported(source, "signatures and attestations")
    if request.Git is not None and request.Git.ReturnObject:
        raise PolicyRequestUnsupported(source, "signed commits")
    if request.HTTP is not None and request.HTTP.ChecksumRequest is not None:
        raise PolicyRequestUnsupported(source, "a signature")
