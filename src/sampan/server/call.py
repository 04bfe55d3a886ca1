"""One API call as handlers see it: path parameters, query, body and response helpers.

Parsing follows dockerd: booleans are false when empty, `0`, `no`, `false` or `none` and else true;
a JSON body needs `Content-Type: application/json`; a request without a body needs no type.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractContextManager
from typing import Any, TypeVar, cast

from aiohttp import web
from msgspec import Struct

from sampan.engine.trash.rules import removing_for
from sampan.errors import InvalidArgument
from sampan.oci.platform import Platform, parse_platform
from sampan.registry import keychain
from sampan.registry.keychain import Credentials
from sampan.server.connection import ClientConnection
from sampan.server.direct_reader import DirectBodyReader
from sampan.server.errors import BodyTooLarge
from sampan.wire import codec, filters
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion

Body = TypeVar("Body")

BODY_LIMIT_BYTES = 16 << 20  # the largest real ones are creates with many mounts: some KiB
_FALSE_VALUES = frozenset({"", "0", "no", "false", "none"})
JSON = "application/json"
_VERSION_UNAWARE_AGENTS = re.compile("docker-sdk-python|docker-py|aiohttp")
_VERSIONED_PATH = re.compile(r"/v\d")
_LEGACY_RESPONSE_VERSION = ApiVersion(1, 51)


class EngineCall(Struct, frozen=True):
    """One request to the Engine API. `base_headers` go into every response."""

    request: web.BaseRequest
    version: ApiVersion
    params: Mapping[str, str]
    base_headers: Mapping[str, str]

    @property
    def response_version(self) -> ApiVersion:
        """The API version that determines which fields a response has.

        It is at most 1.51 for clients that specify no version, or that negotiate the newest version
        without supporting it: they expect the fields that later versions removed.
        """
        knows_version = _VERSIONED_PATH.match(
            self.request.path
        ) and not _VERSION_UNAWARE_AGENTS.search(self.request.headers.get("User-Agent", ""))
        return self.version if knows_version else min(self.version, _LEGACY_RESPONSE_VERSION)

    @property
    def connection(self) -> ClientConnection:
        return cast("ClientConnection", self.request.protocol)

    @property
    def is_restricted(self) -> bool:
        """True on a restricted socket, where responses must not show environment variables."""
        return self.connection.access is not None

    @property
    def disconnected(self) -> asyncio.Future[None]:
        """Return a future that completes when the client has disconnected."""
        return self.connection.disconnected

    def using_trash(self) -> AbstractContextManager[None]:
        """Move objects that the block removes to the trash, attributed to this call's client."""
        return removing_for(self.connection.identify_client())

    # --- request ----------------------------------------------------------------------------

    @property
    def subject(self) -> str:
        """The id or name in the path, for routes with one path parameter."""
        return next(iter(self.params.values()))

    def text(self, name: str, default: str = "") -> str:
        """Return a query parameter."""
        return self.request.query.get(name, default)

    def texts(self, name: str) -> list[str]:
        """Return all values of a repeated query parameter."""
        return self.request.query.getall(name, [])

    def flag(self, name: str, *, default: bool = False) -> bool:
        """Return a query parameter as a boolean, or `default` if it is absent.

        "", "0", "no", "false" and "none" are false, in any case; everything else is true.
        """
        value = self.request.query.get(name)
        return default if value is None else value.strip().lower() not in _FALSE_VALUES

    def integer(self, name: str) -> int | None:
        """Return a query parameter as an integer; None if empty. Raises InvalidArgument."""
        value = self.request.query.get(name, "")
        if not value:
            return None
        try:
            return int(value)
        except ValueError:
            raise InvalidArgument(f'strconv.Atoi: parsing "{value}": invalid syntax') from None

    def filters(self) -> Filters:
        """Parse the query's `filters`. Raises InvalidArgument."""
        return filters.parse(self.request.query.get("filters"))

    async def body(self, kind: type[Body]) -> Body:
        """Read the JSON body as `kind`. Raises InvalidArgument if it is missing or doesn't fit."""
        data = await self._read_json()
        if not data:
            raise InvalidArgument("invalid JSON: got EOF while reading request body")
        return codec.decode(data, kind)

    async def optional_body(self, kind: type[Body]) -> Body | None:
        """Read the JSON body as `kind`; return None if it is empty or `null`."""
        data = await self._read_json()
        return codec.decode(data, kind) if data and data != b"null" else None

    async def _read_json(self) -> bytes:
        """Return the body's bytes, stripped; b"" for a request with neither type nor body.

        Raises InvalidArgument for a non-JSON type, and BodyTooLarge above 16 MiB.
        """
        request = self.request
        content_type = request.headers.get("Content-Type")
        if content_type is None and not request.can_read_body:
            return b""
        if (content_type or "").partition(";")[0].strip().lower() != JSON:
            raise InvalidArgument(
                f"unsupported Content-Type header ({content_type or ''}): "
                "must be 'application/json'"
            )
        try:
            return (await request.read()).strip()
        except web.HTTPRequestEntityTooLarge:
            raise BodyTooLarge(
                f"request body is larger than {BODY_LIMIT_BYTES >> 20} MiB"
            ) from None

    def credentials(self) -> Credentials:
        """Return the credentials in X-Registry-Auth; an unreadable header counts as anonymous."""
        return keychain.parse_auth_header(self.request.headers.get("X-Registry-Auth"))

    def registry_keychain(self) -> dict[str, Credentials]:
        """Return the credentials in a build's X-Registry-Config, by registry domain."""
        return keychain.parse_config_header(self.request.headers.get("X-Registry-Config"))

    def platform(self) -> Platform | None:
        """Return the query's `platform`: `os/arch[/variant]` or JSON (API 1.48); None if empty."""
        text = self.text("platform")
        return _parse_platform(text) if text else None

    def repeated_platforms(self) -> list[Platform]:
        """Return all values of the query's `platform`; it may be repeated from API 1.52 on."""
        texts = self.texts("platform") if self.version >= (1, 52) else [self.text("platform")]
        return [_parse_platform(text) for text in texts if text]

    def platforms(self) -> list[Platform]:
        """Return all values of the query's `platforms`."""
        return [_parse_platform(text) for text in self.texts("platforms")]

    def chunks(self) -> AsyncIterator[bytes]:
        """Return the raw body as a stream of chunks."""
        return DirectBodyReader(self.request.content, self.connection)

    # --- responses --------------------------------------------------------------------------

    def reply(self, value: Any, *, status: int = 200) -> web.Response:
        """Return a response with `value` as JSON."""
        return web.Response(status=status, body=codec.encode(value), headers={"Content-Type": JSON})

    def reply_plain(self, value: Any) -> web.Response:
        """Return a JSON response for a value that `codec.to_plain` has converted already."""
        return web.Response(body=codec.encode_plain(value), headers={"Content-Type": JSON})

    def empty(self, status: int = 204) -> web.Response:
        """Return a response without a body."""
        return web.Response(status=status)

    def stream(self, content_type: str, **headers: str) -> web.StreamResponse:
        """Return a streaming response, which the caller must prepare and write."""
        return web.StreamResponse(
            headers={**self.base_headers, "Content-Type": content_type, **headers}
        )


def _parse_platform(text: str) -> Platform:
    """Parse `os/arch[/variant]`, or a JSON object with `os`, `architecture` and `variant`."""
    if text.startswith("{"):
        parts = codec.decode(text.encode(), dict[str, Any])
        names = ("os", "architecture", "variant")
        text = "/".join(str(parts[name]) for name in names if parts.get(name))
    return parse_platform(text)
