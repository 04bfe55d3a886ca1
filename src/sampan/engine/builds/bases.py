"""Base images of builds: from the store, or pulled with the credentials of the build's client."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Protocol

from msgspec import field

from sampan.builder import progress
from sampan.builder.progress import Emit
from sampan.engine.builds.source_policy import SourceImageMetadata, SourcePolicy
from sampan.engine.images.remote.pull import Puller
from sampan.errors import NotFound, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.oci import image_config
from sampan.oci.platform import Platform, PlatformMismatch, is_compatible
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.keychain import Credentials, select_credentials
from sampan.store.images import Image, ImageStore


class BasePullFailed(Unavailable):
    """A base image pull failed; carries the registry's error message."""


class CredentialSource(Protocol):
    """The build's client as a source of registry credentials."""

    async def for_domain(self, domain: str) -> Credentials: ...


class RequestCredentials:
    """Credentials that came with the request."""

    def __init__(self, keychain: Mapping[str, Credentials]) -> None:
        self._keychain = keychain

    async def for_domain(self, domain: str) -> Credentials:
        return select_credentials(self._keychain, domain)


class BaseImageResolver(BaseComponent, kw_only=True):
    """Finds or pulls base images, with the credentials of one build (ops.source.BaseImages).

    With `verify_layers`, a pull reuses local layers only after verifying that the registry has
    them.
    """

    images: ImageStore
    puller: Puller
    workers: Workers
    credentials: CredentialSource
    verify_layers: bool = False
    resolved: dict[str, Image] = field(default_factory=dict)  # the resolved base images, by name
    policy: SourcePolicy | None = None

    async def resolve(
        self, reference: str, *, platform: Platform | None, pull: bool, emit: Emit
    ) -> Image:
        """Return a base image, pulling it if it is missing or `pull` is set.

        Records the image in `resolved`. The source policy may substitute another image. Raises
        SourceDenied, BasePullFailed and registry errors.
        """
        name = await self._apply_policy(reference, platform, emit, pull=pull)
        image = self.resolved[reference] = await self._get_or_pull(name, platform, emit, pull=pull)
        return image

    async def _apply_policy(
        self, reference: str, platform: Platform | None, emit: Emit, *, pull: bool
    ) -> str:
        """Return the image name after applying the source policy. Raises SourceDenied."""
        if self.policy is None:
            return reference

        async def describe() -> SourceImageMetadata:
            image = await self._get_or_pull(reference, platform, emit, pull=pull)
            return await self.workers.run(self._describe, image)

        parsed = parse_reference(reference).with_default_tag()
        selected = await self.policy.check_image(parsed, platform, describe)
        return reference if selected == parsed else str(selected)

    def _describe(self, image: Image) -> SourceImageMetadata:
        """Return the image's published digest, or else its id, and its encoded config."""
        published = self.images.root_manifests.find_for_image(image.id)
        return SourceImageMetadata(published or image.id, image_config.encode(image.spec))

    async def _get_or_pull(
        self, reference: str, platform: Platform | None, emit: Emit, *, pull: bool
    ) -> Image:
        """Return the stored image for the platform, pulled first if missing or if `pull`."""
        if not pull:
            with suppress(NotFound):
                image = await self.workers.run(self._resolve_local, reference, platform)
                if _is_for_platform(image, platform):
                    return image
        parsed = parse_reference(reference)
        await self._pull(parsed.with_default_tag(), platform, emit)
        return await self.workers.run(self._resolve_local, reference, platform)

    def _resolve_local(self, reference: str, platform: Platform | None) -> Image:
        """Return the local image for `platform`, or else the name's default image."""
        with suppress(PlatformMismatch):
            return self.images.resolve(reference, platform)
        return self.images.resolve(reference)

    async def _pull(self, reference: Reference, platform: Platform | None, emit: Emit) -> None:
        """Pull the image and emit its progress. Raises BasePullFailed and registry errors."""
        credentials = await self.credentials.for_domain(reference.domain)
        name = reference.familiar
        stream = self.puller.pull(
            name, platform=platform, credentials=credentials, verify_source=self.verify_layers
        )
        async for message in stream:
            if "error" in message:
                raise BasePullFailed(str(message["error"]))
            emit(progress.PullProgress(message))
            await emit.ready()


def _is_for_platform(image: Image, platform: Platform | None) -> bool:
    """Return whether the image matches the platform; true if either is unspecified."""
    if platform is None or not image.spec.architecture:
        return True
    return is_compatible(image.spec.platform, platform)
