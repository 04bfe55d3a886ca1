"""Base images of builds: from the store, or pulled with the credentials of the build's client."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Protocol

from msgspec import field

from sampan.builder import progress
from sampan.builder.progress import Emit
from sampan.engine.builds.source_policy import ImageFacts, SourcePolicy
from sampan.engine.images.remote.pull import Puller
from sampan.errors import NotFound, Unavailable
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator
from sampan.oci import image_config
from sampan.oci.platform import Platform, PlatformMismatch, serves
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.keychain import Credentials, for_domain
from sampan.store.images import Image, ImageStore


class BasePullFailed(Unavailable):
    """A base image pull failed; carries the registry's error message."""


class CredentialSource(Protocol):
    """The build's client as a source of registry credentials."""

    async def for_domain(self, domain: str) -> Credentials: ...


class GivenCredentials:
    """Credentials that came with the request."""

    def __init__(self, keychain: Mapping[str, Credentials]) -> None:
        self._keychain = keychain

    async def for_domain(self, domain: str) -> Credentials:
        return for_domain(self._keychain, domain)


class StoredBases(Collaborator, kw_only=True):
    """Finds or pulls base images, with the credentials of one build (ops.source.BaseImages).

    With `verify_layers`, a pull reuses local layers only after verifying that the registry has
    them.
    """

    images: ImageStore
    puller: Puller
    workers: Workers
    credentials: CredentialSource
    proven: bool = False
    found: dict[str, Image] = field(default_factory=dict)  # the resolved base images, by name
    policy: SourcePolicy | None = None

    async def resolve(
        self, reference: str, *, platform: Platform | None, pull: bool, emit: Emit
    ) -> Image:
        """Return a base image, pulling it if it is missing or `pull` is set.

        Records the image in `resolved`. The source policy may substitute another image. Raises
        SourceDenied, BasePullFailed and registry errors.
        """
        wanted = await self._choose(reference, platform, emit, pull=pull)
        image = self.found[reference] = await self._get(wanted, platform, emit, pull=pull)
        return image

    async def _choose(
        self, reference: str, platform: Platform | None, emit: Emit, *, pull: bool
    ) -> str:
        """Return the image name after applying the source policy. Raises SourceDenied."""
        if self.policy is None:
            return reference

        async def learn() -> ImageFacts:
            image = await self._get(reference, platform, emit, pull=pull)
            return await self.workers.run(self._describe, image)

        named = parse_reference(reference).with_default_tag()
        chosen = await self.policy.check_image(named, platform, learn)
        return reference if chosen == named else str(chosen)

    def _describe(self, image: Image) -> ImageFacts:
        """Return the image's published digest, or else its id, and its encoded config."""
        published = self.images.tops.of_image(image.id)
        return ImageFacts(published or image.id, image_config.encode(image.spec))

    async def _get(
        self, reference: str, platform: Platform | None, emit: Emit, *, pull: bool
    ) -> Image:
        """Return the stored image for the platform, pulled first if missing or if `pull`."""
        if not pull:
            with suppress(NotFound):
                image = await self.workers.run(self._resolve, reference, platform)
                if _is_for_platform(image, platform):
                    return image
        wanted = parse_reference(reference)
        await self._pull(wanted.with_default_tag(), platform, emit)
        return await self.workers.run(self._resolve, reference, platform)

    def _resolve(self, reference: str, platform: Platform | None) -> Image:
        """Return the local image for `platform`, or else the name's default image."""
        with suppress(PlatformMismatch):
            return self.images.resolve(reference, platform)
        return self.images.resolve(reference)

    async def _pull(self, reference: Reference, platform: Platform | None, emit: Emit) -> None:
        """Pull the image and emit its progress. Raises BasePullFailed and registry errors."""
        credentials = await self.credentials.for_domain(reference.domain)
        name = reference.familiar
        stream = self.puller.pull(
            name, platform=platform, credentials=credentials, proven=self.proven
        )
        async for message in stream:
            if "error" in message:
                raise BasePullFailed(str(message["error"]))
            emit(progress.Pulling(message))
            await emit.ready()


def _is_for_platform(image: Image, platform: Platform | None) -> bool:
    """Return whether the image matches the platform; true if either is unspecified."""
    if platform is None or not image.spec.architecture:
        return True
    return serves(image.spec.platform, platform)
