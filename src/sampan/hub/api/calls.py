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
from sampan.hub.accounts.users import ANONYMOUS, Account, Principal
from sampan.hub.auth.credentials import decode_basic, parse_authorization
from sampan.hub.exchange import HubRequest, Paging, describe_error, get_error_status
from sampan.hub.services import HubServices

DEFAULT_PAGE_SIZE = 10
MAX_PAGE_SIZE = 100
MAX_TIME_NS = 2**63 - 1  # the largest integer that the databases store

T = TypeVar("T")
Json = dict[str, Any]

_NUMBER_PATTERN = re.compile(r"[0-9]{1,9}")


class ApiCall(HubRequest):
    """One request to the HTTP API."""

    def require_account(self, *, scope: TokenScope | None = None) -> Account:
        """Return the signed-in account. If `scope` is given, a token must have exactly that scope.

        Raises Unauthenticated or Denied.
        """
        account = super().require_account()
        if scope is not None and self.caller.scope not in (None, scope):
            raise Denied(f"access token scope {scope} is needed")
        return account

    async def read_body(self, body_type: type[T]) -> T:
        """Decode the body: JSON, or a form as `curl -d` sends it.

        Raises InvalidArgument. An empty body counts as `{}`. JSON that is labelled as a form is
        still decoded as JSON.
        """
        data = await self.request.read() or b"{}"
        is_form = self.request.content_type == "application/x-www-form-urlencoded"
        try:
            # Curl labels JSON as a form.
            if is_form and not data.lstrip().startswith((b"{", b"[")):
                fields = dict(parse_qsl(data.decode(), keep_blank_values=True))
                return msgspec.convert(fields, body_type, strict=False)
            return msgspec.json.decode(data, type=body_type)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidArgument(f"invalid request body: {error}") from error

    def parse_paging(self, default_size: int = DEFAULT_PAGE_SIZE) -> Paging:
        """Return the page that the query asks for, with its size capped at MAX_PAGE_SIZE.

        Raises InvalidArgument unless `page` and `page_size` are positive integers.
        """
        values = self.query("page", "1"), self.query("page_size", str(default_size))
        if not all(_NUMBER_PATTERN.fullmatch(text) and int(text) > 0 for text in values):
            raise InvalidArgument("page and page_size must be positive integers")
        return Paging(int(values[0]), min(int(values[1]), MAX_PAGE_SIZE))

    def page(self, paging: Paging, count: int, results: Iterable[Any], **extra: Any) -> Json:
        """Wrap `results`, one page of `count` in total, with page links and the `extra` fields.

        Raises NotFound for a page past the end, except for the first page.
        """
        if paging.page > 1 and paging.offset >= count:
            raise NotFound("invalid page")
        is_last = paging.offset + paging.size >= count
        return {
            "count": count,
            "next": None if is_last else self._make_page_url(paging, paging.page + 1),
            "previous": None if paging.page == 1 else self._make_page_url(paging, paging.page - 1),
            "results": list(results),
            **extra,
        }

    def paginate(self, items: Sequence[T], describe: Callable[[T], Json]) -> Json:
        """Describe the requested page of `items`. Raises InvalidArgument or NotFound."""
        paging = self.parse_paging()
        return self.page(paging, len(items), map(describe, paging.slice_items(items)))

    def _make_page_url(self, paging: Paging, number: int) -> str:
        """Return the request's absolute URL with `page` and `page_size` replaced."""
        query = {**self.request.query, "page": str(number), "page_size": str(paging.size)}
        return self.base_url + str(self.request.rel_url.with_query(query))


def make_json_response(body: Any, status: int = 200) -> web.Response:
    """Build a JSON response."""
    return web.Response(
        status=status, body=msgspec.json.encode(body), content_type="application/json"
    )


def make_error_response(error: SampanError) -> web.Response:
    """Convert the error to a `{"detail", "message"}` response with the matching status.

    Both fields hold the same text. Adds Retry-After for TooManyAttempts, and WWW-Authenticate for a
    401.
    """
    status = get_error_status(error)[0]
    text = describe_error(error)
    response = make_json_response({"detail": text, "message": text}, status)
    if isinstance(error, TooManyAttempts):
        response.headers["Retry-After"] = str(error.wait_s)
    if status == 401:
        response.headers["WWW-Authenticate"] = 'Bearer realm="sampan hub"'
    return response


def parse_time_ns(text: str, field: str) -> int:
    """Parse an RFC 3339 time of the field `field`; "" gives 0. Raises InvalidArgument.

    A time without a zone is UTC, and a space is read as "+". The result is truncated to seconds and
    clamped to 0..MAX_TIME_NS.
    """
    if not text:
        return 0
    try:
        timestamp = datetime.fromisoformat(text.replace(" ", "+"))  # an unescaped + in a query
    except ValueError as error:
        raise InvalidArgument(f"{field} isn't a time (RFC 3339)") from error
    if timestamp.tzinfo is None:
        timestamp = timestamp.replace(tzinfo=UTC)
    return min(max(int(timestamp.timestamp()), 0) * 10**9, MAX_TIME_NS)


async def authenticate(request: web.Request, services: HubServices) -> Principal:
    """Return the caller for Basic credentials or an API token; ANONYMOUS without credentials.

    Raises Unauthenticated, TooManyAttempts.
    """
    authorization = parse_authorization(request)
    if authorization.scheme == "basic":
        attempt = decode_basic(request, authorization.value)
        return await services.workers.run(services.authenticator.authenticate, attempt)
    if authorization.scheme:
        return await services.workers.run(
            services.authenticator.authenticate_api_token, authorization.value
        )
    return ANONYMOUS
