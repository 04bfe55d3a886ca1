"""One API call as handlers see it: path holes, query, body, and the ways to answer.

Parsing follows dockerd: booleans are false when empty, `0`, `no`, `false` or `none` and else true;
a JSON body needs `Content-Type: application/json`, no type is fine without a body.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from typing import Any, TypeVar, cast

from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.lib.dataclass import dataclass
from sampan.oci.platform import Platform, parse_platform
from sampan.registry import keychain
from sampan.registry.keychain import Credentials
from sampan.server.connection import Connection
from sampan.server.errors import BodyTooLarge
from sampan.wire import codec, filters
from sampan.wire.filters import Filters
from sampan.wire.versions import ApiVersion

Body = TypeVar("Body")

BODY_LIMIT_BYTES = 16 << 20  # the largest real ones are creates with many mounts: some KiB
_FALSE = frozenset({"", "0", "no", "false", "none"})
JSON = "application/json"
_TAKES_ANY = re.compile("docker-sdk-python|docker-py|aiohttp")
_NAMES_ONE = re.compile(r"/v\d")
_BEFORE = ApiVersion(1, 51)


@dataclass(frozen=True, slots=True)
class Call:
    """`base_headers` are those that every response of the engine carries."""

    request: web.BaseRequest
    version: ApiVersion
    params: Mapping[str, str]
    base_headers: Mapping[str, str]

    @property
    def answers(self) -> ApiVersion:
        """The version whose answers the client reads. Who names none, and who takes the newest that
        is offered without knowing it, was written for what was there before members went away."""
        known = _NAMES_ONE.match(self.request.path) and not _TAKES_ANY.search(
            self.request.headers.get("User-Agent", "")
        )
        return self.version if known else min(self.version, _BEFORE)

    @property
    def connection(self) -> Connection:
        return cast("Connection", self.request.protocol)

    @property
    def gone(self) -> asyncio.Future[None]:
        return self.connection.gone

    # --- what was asked ---------------------------------------------------------------------

    def text(self, name: str, default: str = "") -> str:
        return self.request.query.get(name, default)

    def texts(self, name: str) -> list[str]:
        return self.request.query.getall(name, [])

    def flag(self, name: str, *, default: bool = False) -> bool:
        value = self.request.query.get(name)
        return default if value is None else value.strip().lower() not in _FALSE

    def integer(self, name: str) -> int | None:
        """None when absent or empty."""
        value = self.request.query.get(name, "")
        if not value:
            return None
        try:
            return int(value)
        except ValueError:
            raise InvalidArgument(f'strconv.Atoi: parsing "{value}": invalid syntax') from None

    def filters(self) -> Filters:
        return filters.parse(self.request.query.get("filters"))

    async def body(self, kind: type[Body]) -> Body:
        """The JSON body. Raises InvalidArgument for another type, no JSON, or text after it."""
        data = await self._json_bytes()
        if not data:
            raise InvalidArgument("invalid JSON: got EOF while reading request body")
        return codec.decode(data, kind)

    async def optional_body(self, kind: type[Body]) -> Body | None:
        """Like `body`, None where dockerd lets an empty one or `null` pass."""
        data = await self._json_bytes()
        return codec.decode(data, kind) if data and data != b"null" else None

    async def _json_bytes(self) -> bytes:
        request = self.request
        kind = request.headers.get("Content-Type")
        if kind is None and not request.can_read_body:
            return b""
        if (kind or "").partition(";")[0].strip().lower() != JSON:
            raise InvalidArgument(
                f"unsupported Content-Type header ({kind or ''}): must be 'application/json'"
            )
        try:
            return (await request.read()).strip()
        except web.HTTPRequestEntityTooLarge:
            raise BodyTooLarge(
                f"request body is larger than {BODY_LIMIT_BYTES >> 20} MiB"
            ) from None

    def credentials(self) -> Credentials:
        """X-Registry-Auth; one that can't be read counts as anonymous, as in dockerd."""
        return keychain.from_header(self.request.headers.get("X-Registry-Auth"))

    def registry_keychain(self) -> dict[str, Credentials]:
        """X-Registry-Config of a build: registry domain -> credentials."""
        return keychain.from_config_header(self.request.headers.get("X-Registry-Config"))

    def platform(self) -> Platform | None:
        """The `platform` of a query: `os/arch[/variant]`, or JSON from API 1.48 on."""
        text = self.text("platform")
        return _platform(text) if text else None

    def every_platform(self) -> list[Platform]:
        """Of `platform` in calls where it may be repeated, from API 1.52 on."""
        texts = self.texts("platform") if self.version >= (1, 52) else [self.text("platform")]
        return [_platform(text) for text in texts if text]

    def platforms(self) -> list[Platform]:
        """All that a query names as `platforms`, each in the form of `platform`."""
        return [_platform(text) for text in self.texts("platforms")]

    def chunks(self) -> AsyncIterator[bytes]:
        """Return the raw body as it comes."""
        return self.request.content.iter_any()

    # --- answers ----------------------------------------------------------------------------

    def reply(self, value: Any, *, status: int = 200) -> web.Response:
        return web.Response(status=status, body=codec.encode(value), headers={"Content-Type": JSON})

    def reply_plain(self, value: Any) -> web.Response:
        """Of codec.to_plain."""
        return web.Response(body=codec.encode_plain(value), headers={"Content-Type": JSON})

    def empty(self, status: int = 204) -> web.Response:
        return web.Response(status=status)

    def stream(self, content_type: str, **headers: str) -> web.StreamResponse:
        """A response to be prepared and written by the caller."""
        return web.StreamResponse(
            headers={**self.base_headers, "Content-Type": content_type, **headers}
        )


def _platform(text: str) -> Platform:
    if text.startswith("{"):
        parts = codec.decode(text.encode(), dict[str, Any])
        names = ("os", "architecture", "variant")
        text = "/".join(str(parts[name]) for name in names if parts.get(name))
    return parse_platform(text)
