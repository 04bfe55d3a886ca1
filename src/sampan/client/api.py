"""Requests to an engine's API.

Paths carry no version prefix unless one is pinned (DOCKER_API_VERSION): without a prefix an
engine answers in its own newest version, so no `/_ping` round trip is needed to agree on one.
An error status becomes an EngineError with the engine's message.
"""

from __future__ import annotations

from sampan.client.errors import ConnectFailed, EmptyName, EngineError, EngineTooOld, UpgradeRefused
from sampan.client.exchange import Response, SocketStream, encode_query, send_request
from sampan.client.transport import EngineAddress, dial
from sampan.lib.jsontext import NotJson, decode, decode_stream, encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from typing import Any

    Query = Iterable[tuple[str, str]]

JSON_TYPE = "application/json"
API_VERSION = "1.51"


class Hijacked:
    """A hijacked connection; `buffered` holds the bytes received with the response headers."""

    __slots__ = ("early", "media_type", "stream")

    def __init__(self, stream: SocketStream, buffered: bytes, media_type: str) -> None:
        self.stream = stream
        self.early = buffered
        self.media_type = media_type


def encode_filters(filters: dict[str, list[str]]) -> list[tuple[str, str]]:
    """Return the filters as query parameters: `filters={"key": {"value": true}}`, or none."""
    encoded = {key: dict.fromkeys(values, True) for key, values in filters.items()}
    return [("filters", encode(encoded, sort_keys=True))] if filters else []


class Client:
    """An engine's API at one endpoint; holds no connection between calls."""

    def __init__(
        self, endpoint: EngineAddress, *, version: str = "", headers: dict[str, str] | None = None
    ) -> None:
        self.endpoint = endpoint
        self.version = version
        self.server_header = ""  # the Server header of the last response
        self._engine_headers: dict[str, str] | None = None  # from the first response
        self._prefix = endpoint.prefix + (f"/v{version}" if version else "")
        self._headers = {"Host": endpoint.http_host, "User-Agent": "Sampan-Client/0.1"}
        self._headers.update(headers or {})

    def call(
        self,
        method: str,
        path: str,
        *,
        query: Query = (),
        headers: Mapping[str, str | list[str]] | None = None,
        body: bytes | Iterable[bytes] | None = None,
        expected_status: int = 0,
        while_waiting: Callable[[], object] | None = None,
        connection: SocketStream | None = None,
    ) -> Response:
        """Send a request and return the response with its body unread.

        Raises EngineError for status 400 or higher, EmptyName for an empty object name in `path`,
        and Unavailable if the connection fails.

        `while_waiting` is called before the response is read. If `expected_status` is set, any
        other status raises UpgradeRefused. `connection` is used instead of a new one, and remains
        open after the body. Records the response's `Server` header in `server_header`.
        """
        resource, slash, rest = path[1:].partition("/")
        if slash and (not rest or rest.startswith("/")):
            raise EmptyName(resource)
        query_string = encode_query(query)
        target = f"{self._prefix}{path}?{query_string}" if query_string else self._prefix + path
        stream = connection or dial(self.endpoint)
        try:
            early_response = self._send(
                stream, method, target, {**self._headers, **(headers or {})}, body
            )
            if while_waiting is not None:
                while_waiting()
            response = early_response or Response(stream, method, keeps_open=connection is not None)
        except BaseException:
            stream.close()
            raise
        self.server_header = response.headers.get("server", "")
        if self._engine_headers is None and response.status != 101:
            self._engine_headers = response.headers
        if response.status >= 400:
            raise read_engine_error(response)
        if expected_status and response.status != expected_status:
            response.close()
            raise UpgradeRefused(response.status)
        return response

    @staticmethod
    def _send(
        stream: SocketStream,
        method: str,
        target: str,
        headers: Mapping[str, str | list[str]],
        body: bytes | Iterable[bytes] | None,
    ) -> Response | None:
        """Write the request and return None.

        If the write fails, returns the response that the engine sent early, or raises ConnectFailed
        if there is none.
        """
        try:
            send_request(stream, method, target, headers, body)
        except OSError as error:
            # The engine may have sent an error and closed the connection during the upload. That
            # response is more useful than the broken pipe.
            try:
                return Response(stream, method)
            except ConnectFailed:
                raise ConnectFailed(f"{method} {target}", error) from error
        return None

    def has_feature(self, feature: str) -> bool:
        """Return whether the engine has the feature; ping it if it has not responded yet."""
        from contextlib import suppress

        from sampan.wire.extensions.features import read_features

        if self._engine_headers is None:
            with suppress(EngineError):  # an error response has the headers too
                self.call("GET", "/_ping").read()
        return feature in read_features(self._engine_headers or {})

    def require(self, feature: str, purpose: str) -> None:
        """Raise EngineTooOld, which names the `purpose`, unless the engine has the feature."""
        if not self.has_feature(feature):
            raise EngineTooOld(purpose, is_sampan="+sampan" in self.server_header)

    def get(self, path: str, query: Query = ()) -> Any:
        """Send a GET request, and return the decoded JSON."""
        return decode(self.call("GET", path, query=query).read())

    def find(self, path: str, query: Query = ()) -> Any:
        """Get an object like `get`, but return None if the engine answers 404."""
        try:
            return self.get(path, query)
        except EngineError as error:
            if error.status != 404:
                raise
            return None

    def post(self, path: str, query: Query = (), body: object = None) -> Any:
        """Post `body` as JSON (None: no body), and return the decoded response, or None."""
        content = self.post_raw(path, query, body).read()
        return decode(content) if content.strip() else None

    def post_raw(self, path: str, query: Query = (), body: object = None) -> Response:
        """POST the body as JSON and return the response unread."""
        if body is None:
            return self.call("POST", path, query=query)
        data = encode_body(body)
        return self.call("POST", path, query=query, headers={"Content-Type": JSON_TYPE}, body=data)

    def delete(self, path: str, query: Query = ()) -> Any:
        """Send a DELETE request, and return the decoded JSON, or None if the body is empty."""
        content = self.call("DELETE", path, query=query).read()
        return decode(content) if content.strip() else None

    def iter_objects(self, response: Response) -> Iterator[Any]:
        """Yield the JSON objects of a progress or event stream as they come."""
        return decode_stream(response.iter_chunks())

    def hijack(
        self,
        path: str,
        query: Query = (),
        body: object = None,
        while_waiting: Callable[[], object] | None = None,
    ) -> Hijacked:
        """POST a request with an optional JSON body, and take the connection over as a raw stream.

        `while_waiting` is as in `call`. Raises UpgradeRefused, and the errors of `call`.
        """
        headers = {"Connection": "Upgrade", "Upgrade": "tcp", "Content-Type": "text/plain"}
        data = None
        if body is not None:
            headers["Content-Type"] = JSON_TYPE
            data = encode_body(body)
        response = self.call(
            "POST",
            path,
            query=query,
            headers=headers,
            body=data,
            expected_status=101,
            while_waiting=while_waiting,
        )
        stream, buffered = response.detach_stream()
        return Hijacked(stream, buffered, response.headers.get("content-type", ""))


def encode_body(body: object) -> bytes:
    """Encode JSON; bytes that aren't UTF-8 become replacement characters, as in Go."""
    text = encode(body)
    try:
        return text.encode() + b"\n"
    except UnicodeEncodeError:
        chars = ("\ufffd" if "\udc80" <= char <= "\udcff" else char for char in text)
        return "".join(chars).encode() + b"\n"


def read_engine_error(response: Response) -> EngineError:
    """Read an error response's body, and return it as an EngineError.

    The detail is the JSON `message`, or else the body's text, or else a note that names the status.
    """
    body = response.read()
    detail = body.decode("utf-8", "replace").strip()
    if response.headers.get("content-type", "") == JSON_TYPE:
        try:
            document = decode(body)
        except NotJson:
            document = None
        if isinstance(document, dict) and "message" in document:
            detail = str(document["message"]).strip()
    if not detail:
        detail = f"the engine returned status {response.status} without a message"
    return EngineError(response.status, detail)
