import asyncio

import pytest
from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.registry.auth import Authorizer, Challenge, parse_challenges
from sampan.registry.failures import ErrorResponse, NoBasicCredentials
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import RegistrySettings
from sampan.registry.transport import Transport
from unit.hub.running import Clock
from unit.registry.registry_double import always, in_turn


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ('Bearer realm="a/t",scope="a:b,c"', [("bearer", {"realm": "a/t", "scope": "a:b,c"})]),
        (
            'Basic realm=x, Bearer realm="y"',
            [("basic", {"realm": "x"}), ("bearer", {"realm": "y"})],
        ),
        (r'Basic realm="a \"quoted\" one"', [("basic", {"realm": 'a "quoted" one'})]),
        ("", []),
        ("!!!", []),
    ],
)
def test_challenges_are_parsed(header, expected):
    assert [
        (challenge.scheme, dict(challenge.parameters)) for challenge in parse_challenges([header])
    ] == expected


@pytest.fixture
def authorizer(stack):
    transport = Transport(RegistrySettings())
    stack.push_async_callback(transport.close)
    return Authorizer(transport, clock=Clock())


@pytest.fixture
def token_server(start_double):
    """Returns the challenge that names the server, and the server; it numbers its tokens."""

    async def start(answer=None):
        async def number(_request):
            return web.json_response({"token": f"t{len(server.requests)}", "expires_in": 120})

        server = await start_double(answer or number)
        return Challenge("bearer", {"realm": f"{server.base}/token", "service": "s"}), server

    return start


def get_header(authorizer, challenge, credentials=ANONYMOUS, **more):
    more |= {"scopes": ["repository:a:pull"], "request": ("GET", "http://reg/v2/x")}
    return authorizer.build_header([challenge], credentials=credentials, **more)


async def test_a_token_is_kept_until_it_expires_and_is_shared(authorizer, token_server):
    challenge, server = await token_server()
    headers = await asyncio.gather(*(get_header(authorizer, challenge) for _ in range(5)))
    assert set(headers) == {"Bearer t1"}
    assert len(server.requests) == 1
    assert await get_header(authorizer, challenge, fresh=True) == "Bearer t2"
    authorizer._clock.now_s += 200
    assert await get_header(authorizer, challenge) == "Bearer t3"


async def test_a_token_server_may_be_busy_for_a_moment(authorizer, token_server):
    busy = in_turn({"status": 503}, {"status": 429}, {"text": '{"token": "t"}'})
    challenge, _ = await token_server(busy)
    assert (await authorizer.fetch_token(challenge, ["x"], ANONYMOUS)).value == "t"


async def test_tokens_of_different_credentials_arent_mixed(authorizer, token_server):
    challenge, server = await token_server()
    users = (ANONYMOUS, Credentials("me", "x"), Credentials("me", "y"))
    assert len({await get_header(authorizer, challenge, user) for user in users}) == 3
    assert server.requests[0][2] is None
    assert server.requests[1][2].startswith("Basic ")


async def test_identity_token_is_exchanged_by_post(authorizer, token_server):
    async def answer(request):
        form = await request.post()
        assert (form["grant_type"], form["refresh_token"]) == ("refresh_token", "idt")
        return web.json_response({"access_token": "fine"})

    challenge, server = await token_server(answer)
    header = await get_header(authorizer, challenge, Credentials("<token>", "", "idt"))
    assert (header, server.requests[0][0]) == ("Bearer fine", "POST")


async def test_refused_and_unreadable_tokens_are_errors(authorizer, token_server):
    refusal = {"status": 401, "text": '{"details": "incorrect username or password"}'}
    refusal["content_type"] = "application/json"
    challenge, server = await token_server(in_turn(refusal, {"text": "not json"}))
    with pytest.raises(ErrorResponse, match="incorrect username or password"):
        await authorizer.fetch_token(challenge, [], Credentials("me", "x"))
    with pytest.raises(ErrorResponse, match="unable to decode token response"):
        await authorizer.fetch_token(challenge, [], ANONYMOUS)
    assert ["account=me" in path for _, path, _ in server.requests] == [True, False]


async def test_basic_auth_without_credentials_is_reported(authorizer):
    with pytest.raises(NoBasicCredentials, match='"http://reg/v2/x": no basic auth credentials'):
        await get_header(authorizer, Challenge("basic"))


async def test_credentials_are_not_sent_unencrypted(authorizer):
    challenge = Challenge("bearer", {"realm": "http://token.example/t", "service": "s"})
    for credentials in (Credentials("me", "secret"), Credentials(identity_token="t")):
        with pytest.raises(ErrorResponse, match="isn't encrypted"):
            await authorizer.fetch_token(challenge, ["x"], credentials)


async def test_an_oversized_token_is_not_read_completely(authorizer, token_server):
    challenge, _ = await token_server(always(body=b" " * (3 << 20)))
    with pytest.raises(InvalidArgument, match="larger than"):
        await authorizer.fetch_token(challenge, ["x"], ANONYMOUS)
