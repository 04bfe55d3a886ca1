"""A minimal Docker Engine API client for builds: build, tag, push and untag.

    unix:///run/sampan.sock     tcp://host:2375     tcp://host:2376 with a directory of TLS files
                                                    (ca.pem, cert.pem, key.pem, as DOCKER_CERT_PATH)

Responses are streams of newline-delimited JSON. When the caller is cancelled the connection is
closed, which makes the engine abort the build.
"""

import base64
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote, urlsplit

import aiohttp
import msgspec
from msgspec import Struct

from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.tls import make_client_context
from sampan.lib.web.bodies import AS_STORED, open_session, read_up_to
from sampan.lib.web.failures import describe_failure

_READ_BUFFER_BYTES = 4 << 20
_CONNECT_TIMEOUT_S = 20.0
_TLS_PORT = 2376
_PLAIN_PORT = 2375
CACHE_NAMESPACE_ARG = "BUILDKIT_CACHE_MOUNT_NS"  # Docker's classic builder ignores it


class EngineUnreachable(Unavailable):
    def __init__(self, reason: str) -> None:
        super().__init__(f"the build engine can't be reached: {reason}")


class EngineRequestFailed(Unavailable):
    def __init__(self, status: int, reason: str) -> None:
        super().__init__(f"the build engine refused: {reason} (HTTP {status})")


class EngineBuildRequest(Struct, frozen=True):
    """The options of one build; `registries` are credentials by host, as in X-Registry-Config.

    `cache_tag` is the name that the result gets, and `cache_from` lists further cache source
    images. An empty `cache_tag` disables the cache. `cache_namespace` isolates the directories of
    `RUN --mount=type=cache`.
    """

    cache_tag: str
    cache_from: Sequence[str]
    cache_namespace: str
    dockerfile: str
    build_args: Mapping[str, str]
    registries: Mapping[str, Mapping[str, str]]


class BuildEngineClient:
    """A client that holds no connection between calls. Raises InvalidArgument for a bad address."""

    def __init__(self, address: str, *, tls_directory: Path | None = None) -> None:
        parts = urlsplit(address)
        self._socket_path = parts.path if parts.scheme == "unix" else ""
        self._tls = _make_tls_context(tls_directory) if tls_directory else None
        if self._socket_path:
            self._base_url = "http://engine"
        elif parts.scheme in {"tcp", "http", "https"} and parts.hostname:
            port = parts.port or (_TLS_PORT if self._tls else _PLAIN_PORT)
            host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
            self._base_url = f"{'https' if self._tls else 'http'}://{host}:{port}"
        else:
            raise InvalidArgument(f"{address!r} isn't an engine's address (unix:// or tcp://)")

    def build(self, context: Path, request: EngineBuildRequest) -> AsyncIterator[dict[str, Any]]:
        """Build the tar archive `context` and yield the engine's messages.

        The last `aux` has the image ID. All accounts share one engine, so a build may use only what
        was built or pulled for it: `pull` checks each image against the registry with the build's
        credentials, and `cachefrom` limits the cache to the listed images. Raises EngineUnreachable
        or EngineRequestFailed.
        """
        query = {
            "dockerfile": request.dockerfile,
            "buildargs": _encode_json(
                {**request.build_args, CACHE_NAMESPACE_ARG: request.cache_namespace}
            ),
            "pull": "1",
            "rm": "1",
            "forcerm": "1",
        }
        if request.cache_tag:
            query |= {
                "t": request.cache_tag,
                "cachefrom": _encode_json([request.cache_tag, *request.cache_from]),
            }
        else:
            query["nocache"] = "1"
        headers = {
            "Content-Type": "application/x-tar",
            "X-Registry-Config": _encode_header(request.registries),
        }
        return self._stream("/build", query, headers, context)

    async def tag(self, image: str, name: str, tag: str) -> None:
        """Tag the image as `name:tag`. Raises EngineUnreachable, EngineRequestFailed."""
        await self._request("POST", f"/images/{quote(image)}/tag", {"repo": name, "tag": tag})

    async def tags(self, name: str) -> list[str]:
        """Return the sorted references of images named `name`.

        Raises EngineUnreachable or EngineRequestFailed.
        """
        query = {"filters": _encode_json({"reference": [name]})}
        images = msgspec.json.decode(
            await self._request("GET", "/images/json", query), type=list[Any]
        )
        return sorted(tag for image in images for tag in image.get("RepoTags") or ())

    async def get_image_id(self, reference: str) -> str:
        """Return the ID of the referenced image. Raises EngineUnreachable, EngineRequestFailed."""
        body = await self._request("GET", f"/images/{quote(reference, safe='/:')}/json", {})
        return str(msgspec.json.decode(body, type=dict[str, Any])["Id"])

    async def untag(self, reference: str) -> None:
        """Remove a tag, and the image if this was its last tag.

        Raises EngineUnreachable or EngineRequestFailed.
        """
        await self._request("DELETE", f"/images/{quote(reference, safe='/:')}", {})

    def push(
        self, name: str, tag: str, credentials: Mapping[str, str]
    ) -> AsyncIterator[dict[str, Any]]:
        """Push `name:tag` and yield progress messages.

        Raises EngineUnreachable, EngineRequestFailed.
        """
        path = f"/images/{quote(name, safe='/:')}/push"
        return self._stream(
            path, {"tag": tag}, {"X-Registry-Auth": _encode_header(credentials)}, None
        )

    async def _request(self, method: str, path: str, query: Mapping[str, str]) -> bytes:
        """Send a request to the engine's API, and return the response body.

        Raises EngineRequestFailed for a status of 400 or more, and EngineUnreachable for a
        connection error.
        """
        try:
            async with (
                self._open_session() as session,
                session.request(method, self._base_url + path, params=query) as response,
            ):
                if response.status >= 400:
                    raise EngineRequestFailed(response.status, await _read_error_message(response))
                return await response.read()
        except (aiohttp.ClientError, OSError) as error:
            raise EngineUnreachable(describe_failure(error)) from error

    async def _stream(
        self, path: str, query: Mapping[str, str], headers: Mapping[str, str], body: Path | None
    ) -> AsyncIterator[dict[str, Any]]:
        """POST the file `body`, if any, to the engine, and yield the response's JSON lines.

        Raises EngineRequestFailed for a status of 400 or more, and EngineUnreachable for a
        connection error or invalid JSON.
        """
        try:
            async with self._open_session() as session:
                with _open_body(body) as source:
                    async with session.post(
                        self._base_url + path, params=query, headers=headers, data=source
                    ) as response:
                        if response.status >= 400:
                            raise EngineRequestFailed(
                                response.status, await _read_error_message(response)
                            )
                        async for line in response.content:
                            if line.strip():
                                yield msgspec.json.decode(line, type=dict[str, Any])
        except (aiohttp.ClientError, OSError) as error:
            raise EngineUnreachable(describe_failure(error)) from error
        except (msgspec.MsgspecError, ValueError) as error:
            raise EngineUnreachable(f"invalid response: {error}") from error

    @asynccontextmanager
    async def _open_session(self) -> AsyncIterator[aiohttp.ClientSession]:
        """Open a new session to the engine, with a timeout only for connecting."""
        connector: aiohttp.BaseConnector
        if self._socket_path:
            connector = aiohttp.UnixConnector(self._socket_path)
        else:
            connector = aiohttp.TCPConnector(ssl=self._tls or True)
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_TIMEOUT_S)
        async with open_session(
            connector, timeout, headers=AS_STORED, buffer_bytes=_READ_BUFFER_BYTES
        ) as session:
            yield session


def _open_body(path: Path | None) -> AbstractContextManager[BinaryIO | None]:
    """Open the file, if there is one; aiohttp reads it in threads of its own."""
    return path.open("rb") if path is not None else nullcontext()


async def _read_error_message(response: aiohttp.ClientResponse) -> str:
    """Return the JSON `message` in the body's first 8 KiB, or its text, or "no reason given"."""
    text = (await read_up_to(response, 8192)).decode("utf-8", "replace")
    try:
        return str(msgspec.json.decode(text)["message"])
    except (msgspec.MsgspecError, KeyError, TypeError):
        return text.strip() or "no reason given"


def _encode_json(value: object) -> str:
    return msgspec.json.encode(value).decode()


def _encode_header(value: object) -> str:
    """Encode the value as JSON in URL-safe base64, for an HTTP header."""
    return base64.urlsafe_b64encode(msgspec.json.encode(value)).decode()


def _make_tls_context(directory: Path) -> ssl.SSLContext:
    """Load ca.pem, cert.pem and key.pem from the directory. Raises InvalidArgument."""
    try:
        context = make_client_context(directory / "ca.pem")
        context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
    except (OSError, ssl.SSLError) as error:
        raise InvalidArgument(f"can't use the TLS files in {directory}: {error}") from error
    return context
