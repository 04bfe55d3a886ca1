"""The client for upstream registries.

It contacts only the configured upstreams, their token servers and their redirect targets. Redirect
targets never receive the credentials.
"""

from collections.abc import Iterable

from yarl import URL

from sampan.errors import InvalidArgument
from sampan.hub.mirror.settings import Upstream
from sampan.lib.web.proxies import Proxies
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import parse_digest
from sampan.registry.client import PULL_ACTIONS, Registries, Repository
from sampan.registry.resolver import ACCEPT_HEADER, MAX_MANIFEST_BYTES, head_manifest
from sampan.registry.settings import RegistryEndpoint, RegistrySettings
from sampan.registry.transport import read_limited

MAX_ATTEMPTS = 2  # clients also retry
MAX_LIST_BYTES = 16 << 20
OCTET_STREAM = "application/octet-stream"


class UpstreamClient:
    """A client of the mirrored registries. Raises the registry client's errors."""

    def __init__(self, upstreams: Iterable[Upstream], proxies: Proxies) -> None:
        http_hosts = tuple(
            upstream.host for upstream in upstreams if upstream.url.startswith("http://")
        )
        settings = RegistrySettings(insecure=http_hosts, max_attempts=MAX_ATTEMPTS, proxies=proxies)
        self._registries = Registries(settings)

    async def close(self) -> None:
        await self._registries.close()

    async def open_repository(self, upstream: Upstream, name: str) -> Repository:
        """Return a pull-only client for the repository, after discovering how to authenticate."""
        insecure = upstream.url.startswith("http://")
        endpoint = RegistryEndpoint(upstream.url, upstream.host, insecure, mirror=True)
        return Repository(
            self._registries,
            endpoint,
            name,
            credentials=upstream.credentials,
            actions=PULL_ACTIONS,
            challenges=await self._registries.discover(endpoint),
        )

    async def resolve_digest(self, upstream: Upstream, name: str, tag: str) -> str:
        """Return a tag's digest, or "" if unknown. Uses HEAD, which doesn't count as a pull."""
        repository = await self.open_repository(upstream, name)
        return await head_manifest(repository, tag, strict=True) or ""

    async def read_manifest(
        self, upstream: Upstream, name: str, reference: str
    ) -> tuple[bytes, str, str]:
        """Return a manifest's bytes, its media type, and the digest that upstream names, or "".

        Reads at most MAX_MANIFEST_BYTES and does not verify the digest. Raises InvalidArgument if
        the media type is not a manifest's.
        """
        repository = await self.open_repository(upstream, name)
        async with repository.request(
            "GET", f"manifests/{reference}", headers=ACCEPT_HEADER
        ) as response:
            payload = await read_limited(response, MAX_MANIFEST_BYTES)
            media_type = response.headers.get("Content-Type", "").partition(";")[0]
            if media_type not in mediatypes.ACCEPTED:  # served from the web UI's origin
                raise InvalidArgument(
                    f"{upstream.name} sent {media_type!r}, which is not a manifest"
                )
            return payload, media_type, response.headers.get("Docker-Content-Digest", "")

    async def read_list(self, upstream: Upstream, name: str, path: str) -> tuple[bytes, str]:
        """Return a page of tags or referrers, and the query for the next page, or ""."""
        repository = await self.open_repository(upstream, name)
        async with repository.request("GET", path) as response:
            payload = await read_limited(response, MAX_LIST_BYTES)
            next_link = response.links.get("next")
            return payload, URL(str(next_link["url"])).raw_query_string if next_link else ""

    async def stat_blob(
        self, upstream: Upstream, name: str, digest: str
    ) -> tuple[Repository, Descriptor]:
        """Ask the upstream for the blob's size; return the repository and the descriptor.

        Raises InvalidArgument if upstream reports no size.
        """
        repository = await self.open_repository(upstream, name)
        async with repository.request("HEAD", f"blobs/{digest}") as response:
            size = response.headers.get("Content-Length", "")
        if not (size.isascii() and size.isdecimal()):
            raise InvalidArgument(f"{upstream.name} didn't report the size of {digest}")
        descriptor = Descriptor(mediaType=OCTET_STREAM, digest=parse_digest(digest), size=int(size))
        return repository, descriptor
