"""One call of the HTTP API: its caller, its body, and response formats.

    errors   {"detail": text, "message": text}; 401, 403, 404 (unknown or hidden), 429
    pages    {"count", "next", "previous", "results"}; page from 1, page_size 10, at most 100

Credentials are `Bearer` or the older `JWT` with a token of /v2/users/login, or Basic with a
password or an access token. An invalid token is an error, never an anonymous call.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, TypeVar
from urllib.parse import parse_qsl

import msgspec
from aiohttp import web

from sampan.errors import Denied, InvalidArgument, NotFound, SampanError
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.throttle import TooManyAttempts
from sampan.hub.accounts.users import NOBODY, Account, Principal
from sampan.hub.auth.credentials import decode_basic, parse_authorization
from sampan.hub.exchange import HubRequest, Paging, describe_error, find_status
from sampan.hub.services import HubServices

PAGE_SIZE = 10
PAGE_SIZE_MOST = 100
LAST_NS = 2**63 - 1  # the largest integer that the databases store

Shape = TypeVar("Shape")
Json = dict[str, Any]

_DIGITS = re.compile(r"[0-9]{1,9}")


class ApiCall(HubRequest):
    """One request to the HTTP API."""

    def account(self, *, least: TokenScope | None = None) -> Account:
        """Return the signed-in account. If `least` is given, a token must have exactly that scope.

        Raises Unauthenticated or Denied.
        """
        account = super().account()
        if least is not None and self.caller.scope not in (None, least):
            raise Denied(f"access token scope {least} is needed")
        return account

    async def body(self, shape: type[Shape]) -> Shape:
        """Decode the body: JSON, or a form as `curl -d` sends it. Raises InvalidArgument."""
        given = await self.request.read() or b"{}"
        is_form = self.request.content_type == "application/x-www-form-urlencoded"
        try:
            # Curl labels JSON as a form.
            if is_form and not given.lstrip().startswith((b"{", b"[")):
                fields = dict(parse_qsl(given.decode(), keep_blank_values=True))
                return msgspec.convert(fields, shape, strict=False)
            return msgspec.json.decode(given, type=shape)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidArgument(f"invalid request body: {error}") from error

    def part(self, size: int = PAGE_SIZE) -> Paging:
        """Return the page that the query asks for. Raises InvalidArgument."""
        given = self.query("page", "1"), self.query("page_size", str(size))
        if not all(_DIGITS.fullmatch(text) and int(text) > 0 for text in given):
            raise InvalidArgument("page and page_size must be positive integers")
        return Paging(int(given[0]), min(int(given[1]), PAGE_SIZE_MOST))

    def page(self, part: Paging, count: int, results: Iterable[Any], **more: Any) -> Json:
        """Describe one page of `count` results. Raises NotFound past the end."""
        if part.page > 1 and part.offset >= count:
            raise NotFound("invalid page")
        last = part.offset + part.size >= count
        return {
            "count": count,
            "next": None if last else self._make_page_url(part, part.page + 1),
            "previous": None if part.page == 1 else self._make_page_url(part, part.page - 1),
            "results": list(results),
            **more,
        }

    def cut_page(self, items: Sequence[Shape], describe: Callable[[Shape], Json]) -> Json:
        """Describe the requested page of `items`. Raises InvalidArgument or NotFound."""
        part = self.part()
        return self.page(part, len(items), map(describe, part.cut(items)))

    def _make_page_url(self, part: Paging, number: int) -> str:
        query = {**self.request.query, "page": str(number), "page_size": str(part.size)}
        return self.base_url + str(self.request.rel_url.with_query(query))


def answer(body: Any, status: int = 200) -> web.Response:
    """Build a JSON response."""
    return web.Response(
        status=status, body=msgspec.json.encode(body), content_type="application/json"
    )


def answer_error(error: SampanError) -> web.Response:
    status = find_status(error)[0]
    text = describe_error(error)
    response = answer({"detail": text, "message": text}, status)
    if isinstance(error, TooManyAttempts):
        response.headers["Retry-After"] = str(error.wait_s)
    if status == 401:
        response.headers["WWW-Authenticate"] = 'Bearer realm="sampan hub"'
    return response


def parse_time_ns(text: str, what: str) -> int:
    """Parse an RFC 3339 time of the field `what`; "" gives 0. Raises InvalidArgument."""
    if not text:
        return 0
    try:
        moment = datetime.fromisoformat(text.replace(" ", "+"))  # an unescaped + in a query
    except ValueError as error:
        raise InvalidArgument(f"{what} isn't a time (RFC 3339)") from error
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return min(max(int(moment.timestamp()), 0) * 10**9, LAST_NS)


async def authenticate(request: web.Request, services: HubServices) -> Principal:
    """Check the request's credentials, if any. Raises Unauthenticated, TooManyAttempts."""
    given = parse_authorization(request)
    if given.scheme == "basic":
        attempt = decode_basic(request, given.value)
        return await services.workers.run(services.logins.check, attempt)
    if given.scheme:
        return await services.workers.run(services.logins.by_api_token, given.value)
    return NOBODY
