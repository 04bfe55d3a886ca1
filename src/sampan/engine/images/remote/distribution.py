"""GET /distribution/{name}/json: inspect an image in a registry without pulling it."""

from sampan.oci.reference import parse_reference
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import ManifestResolver
from sampan.wire.images import DistributionInspect, OciDescriptor, OciPlatform


class DistributionInspector:
    def __init__(self, *, resolver: ManifestResolver) -> None:
        self._resolver = resolver

    async def inspect(self, name: str, *, credentials: Credentials) -> DistributionInspect:
        """Fetch an image's descriptor and platforms; the tag defaults to `latest`.

        Raises NotFound, Unreachable.
        """
        reference = parse_reference(name).with_default_tag()
        descriptor, platforms = await self._resolver.fetch_platforms(
            reference, credentials=credentials
        )
        return DistributionInspect(
            Descriptor=OciDescriptor(
                mediaType=descriptor.mediaType, digest=descriptor.digest, size=descriptor.size
            ),
            Platforms=[
                OciPlatform(
                    architecture=platform.architecture, os=platform.os, variant=platform.variant
                )
                for platform in platforms
            ],
        )
