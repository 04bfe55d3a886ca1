"""The source policy interface, which allows or denies images, downloads and repositories.

Each source is checked before the build uses it. The `resolve` callback fetches metadata such as a
digest. It is called only if the decision needs it, and possibly more than once.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol

from msgspec import Struct

from sampan.builder.git_url import GitUrl
from sampan.errors import Denied
from sampan.lib.web.url_secrets import redact_credentials
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference


class SourceDenied(Denied):
    def __init__(self, source: str, reasons: list[str]) -> None:
        text = f'source "{redact_credentials(source)}" not allowed by policy: action DENY'
        super().__init__(": ".join([text, *reasons]))


class SourceImageMetadata(Struct, frozen=True):
    digest: str
    config: bytes


class SourcePolicy(Protocol):
    """All methods raise SourceDenied, and Unsupported for metadata this engine can't provide."""

    async def check_image(
        self,
        name: Reference,
        platform: Platform | None,
        resolve: Callable[[], Awaitable[SourceImageMetadata]],
    ) -> Reference:
        """Check an image, and return the reference to use, which differs if the policy pins it."""
        ...

    async def check_file(self, url: str, resolve: Callable[[], Awaitable[str]]) -> None:
        """Check a download; `resolve` returns the digest of its content."""
        ...

    async def check_repository(self, url: GitUrl, resolve: Callable[[], Awaitable[str]]) -> None:
        """Check a repository; `resolve` returns its commit."""
        ...
