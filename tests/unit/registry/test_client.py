import asyncio
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import pytest
from aiohttp import web

from sampan.oci.reference import parse_reference
from sampan.registry import client, transport
from sampan.registry.client import PULL_ACTIONS, DiscoveryResult
from sampan.registry.failures import (
    ErrorResponse,
    NoBasicCredentials,
    Unreachable,
    parse_retry_after,
)
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import RegistrySettings, is_insecure
from sampan.registry.transport import Transport
from unit.registry.registry_double import always, ask_for_password, ask_for_token, in_turn, refuse


async def ask(repository, path="manifests/tag", **more):
    async with repository.request("GET", path, **more) as response:
        return await response.read()


async def test_plain_http_is_found_on_loopback_and_temporary_errors_are_tried_again(connect):
    busy = ({"status": status, "headers": {"Retry-After": "0"}} for status in (503, 429))
    repository, server = await connect(in_turn(*busy, {"text": "done"}), greeting=web.Response)
    assert (repository.endpoint.base, await ask(repository)) == (server.base, b"done")


async def test_redirect_to_another_host_loses_the_authorization(connect, start_double):
    other = await start_double(always(text="blob"))

    async def handler(request):
        if request.path.endswith("near"):
            return web.Response(status=307, headers={"Location": "/v2/a/b/here?x=%2F"})
        if request.path.endswith("here"):
            assert request.headers["Authorization"].startswith("Basic ")
            assert request.rel_url.raw_query_string == "x=%2F"
            return web.Response(text="near blob")
        return web.Response(status=307, headers={"Location": f"{other.base}/x"})

    repository, _ = await connect(handler, Credentials("me", "secret"), greeting=ask_for_password)
    assert await ask(repository) == b"blob"
    assert await ask(repository, "near") == b"near blob"
    assert other.requests == [("GET", "/x", None)]


@pytest.mark.parametrize(
    ("after", "requests"),
    [
        ("21600", 1),
        ("Fri, 31 Dec 2060 23:59:59 GMT", 1),
        ("Fri, 01 Jan 2010 00:00:00 GMT", 5),
        ("soon", 5),
        ("0", 5),
    ],
)
async def test_a_long_retry_after_is_reported_immediately(connect, after, requests):
    handler = refuse(429, "TOOMANYREQUESTS", "pull rate limit", headers={"Retry-After": after})

    repository, server = await connect(handler, greeting=web.Response)
    with pytest.raises(ErrorResponse, match="toomanyrequests: pull rate limit"):
        await ask(repository)
    assert len(server.requests) == 1 + requests


def test_a_date_in_retry_after_is_waited_for():
    soon = format_datetime(datetime.now(UTC) + timedelta(seconds=1000), usegmt=True)
    assert 900 < parse_retry_after(soon) <= 1000


async def test_a_put_has_a_longer_timeout_than_the_idle_timeout(connect, monkeypatch):
    monkeypatch.setattr(client, "READ_TIMEOUT_S", 0.1)
    monkeypatch.setattr(client, "_RESPONSE_TIMEOUTS_S", {"PUT": 10.0})

    async def handler(request):
        if request.path != "/v2/":
            await asyncio.sleep(0.3)
        return web.Response(text="stored")

    repository, _ = await connect(handler)
    async with repository.request("PUT", "manifests/tag", retry=False) as response:
        assert await response.read() == b"stored"
    with pytest.raises(Unreachable, match="awaiting headers"):
        await ask(repository, retry=False)


async def test_a_stalled_response_times_out(connect, monkeypatch):
    monkeypatch.setattr(transport, "READ_TIMEOUT_S", 0.1)

    async def handler(request):
        response = web.StreamResponse(headers={"Content-Length": "10"})
        await response.prepare(request)
        if request.path != "/v2/":
            await response.write(b"half")
            await asyncio.sleep(5)
        return response

    repository, _ = await connect(handler)
    with pytest.raises(TimeoutError):
        await ask(repository)


async def test_a_registry_that_no_longer_requires_auth_is_probed_again(
    make_registries, start_double
):
    wanted = ["Basic realm=r"]

    async def handler(request):
        if wanted and "Authorization" not in request.headers:
            return web.Response(status=401, headers={"WWW-Authenticate": wanted[0]})
        return web.Response(text="in")

    server = await start_double(handler)
    registries = make_registries(RegistrySettings())
    reference = parse_reference(f"{server.host}/a/b")

    async def pull(credentials=ANONYMOUS):
        return await ask(
            await registries.open_repository(reference, credentials, actions=PULL_ACTIONS)
        )

    assert await pull(Credentials("me", "secret")) == b"in"
    with pytest.raises(NoBasicCredentials):
        await pull()
    wanted.clear()
    assert await pull() == b"in"
    # the token server that it had is gone, too
    wanted.append(f'Bearer realm="http://{server.host}/nowhere"')
    with pytest.raises(ErrorResponse):
        await pull()
    wanted.clear()
    assert await pull() == b"in"
    # and several requests at once find that out together, as a push begins
    wanted.append("Basic realm=r")
    registries._discovery_cache.clear()
    with pytest.raises(NoBasicCredentials):
        await pull()
    wanted.clear()
    repository = await registries.open_repository(reference, ANONYMOUS, actions=PULL_ACTIONS)
    assert await asyncio.gather(*(ask(repository) for _ in range(4))) == [b"in"] * 4


async def test_a_registry_that_switched_to_plain_http_is_detected(make_registries, start_double):
    server = await start_double(always(text="in"))
    registries = make_registries(RegistrySettings())
    registries._discovery_cache[f"https://{server.host}"] = DiscoveryResult((), float("inf"))
    reference = parse_reference(f"{server.host}/a/b")
    repository = await registries.open_repository(reference, ANONYMOUS, actions=PULL_ACTIONS)
    assert await ask(repository) == b"in"


async def test_permanent_errors_are_not_retried_and_keep_their_text(connect):
    handler = refuse(404, "MANIFEST_UNKNOWN", "manifest unknown")

    repository, server = await connect(handler, greeting=web.Response)
    with pytest.raises(ErrorResponse, match=r"^manifest unknown: manifest unknown$"):
        await ask(repository)
    assert len(server.requests) == 2


async def test_a_huge_error_body_isnt_read_whole(connect):
    repository, _ = await connect(always(status=500, body=b"x" * (8 << 20)), greeting=web.Response)
    with pytest.raises(ErrorResponse, match="received unexpected HTTP status: 500"):
        await ask(repository)


async def test_expired_token_is_renewed_once(connect):
    async def handler(request):
        if request.path == "/token":
            tokens.append(request.query["scope"])
            return web.json_response({"token": f"t{len(tokens)}"})
        is_renewed = request.headers.get("Authorization") == "Bearer t2"
        return web.Response(text="in") if is_renewed else ask_for_token(request)

    tokens = []
    (repository, _) = await connect(handler)
    assert await ask(repository) == b"in"
    assert tokens == ["repository:a/b:pull"] * 2


async def test_a_refused_connection_uses_the_go_error_message(make_registries):
    registries = make_registries(RegistrySettings())
    with pytest.raises(Unreachable) as caught:
        await registries.open_repository(
            parse_reference("127.0.0.1:1/x"), ANONYMOUS, actions=PULL_ACTIONS
        )
    assert caught.value.message == (
        'Get "http://127.0.0.1:1/v2/": dial tcp 127.0.0.1:1: connect: connection refused'
    )


def test_https_is_not_redirected_to_plain_http():
    checked = Transport(RegistrySettings(insecure=("plain.example",)))
    for target in ("http://127.0.0.1/x", "http://plain.example/x", "https://other.example/x"):
        checked._check_downgrade("https://reg.example/v2/", target)
    checked._check_downgrade("http://127.0.0.1:5000/v2/", "http://storage.example/x")
    for target in ("http://storage.example/x", "ftp://127.0.0.1/x"):
        with pytest.raises(ErrorResponse, match="isn't encrypted"):
            checked._check_downgrade("https://reg.example/v2/", target)


async def test_a_registry_is_trusted_without_tls_for_a_while(make_registries):
    registries = make_registries(RegistrySettings())
    async with registries.allow_insecure("reg.example:5000") as others:
        assert is_insecure(others.settings, "reg.example:5000")
        assert not is_insecure(others.settings, "other.example")
    async with registries.allow_insecure("") as same:
        assert same is registries
    assert not is_insecure(registries.settings, "reg.example:5000")
