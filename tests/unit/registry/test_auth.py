import asyncio

import pytest
from aiohttp import web

from sampan.errors import InvalidArgument
from sampan.registry.auth import Authorizer, Challenge, parse_challenges
from sampan.registry.failures import ErrorAnswer, NoBasicCredentials
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.settings import RegistrySettings
from sampan.registry.transport import Transport
from unit.registry.registry_double import always

REQUEST = ("GET", "http://reg/v2/x")


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (
            'Bearer realm="https://a/token",service="s",scope="repository:a/b:pull,push"',
            [("bearer", {"realm": "https://a/token", "service": "s",
                         "scope": "repository:a/b:pull,push"})],
        ),
        ("Basic realm=r", [("basic", {"realm": "r"})]),
        (
            'Basic realm="x", Bearer realm="y"',
            [("basic", {"realm": "x"}), ("bearer", {"realm": "y"})],
        ),
        (r'Basic realm="a \"quoted\" one"', [("basic", {"realm": 'a "quoted" one'})]),
        ("", []),
        ("!!!", []),
    ],
)  # fmt: skip
def test_challenges_are_parsed(header, expected):
    found = parse_challenges([header])
    assert [(c.scheme, dict(c.parameters)) for c in found] == expected


@pytest.fixture
def now():
    return [1000.0]


@pytest.fixture
def authorizer(stack, now):
    transport = Transport(RegistrySettings())
    stack.push_async_callback(transport.close)
    return Authorizer(transport, clock=lambda: now[0])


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
    return authorizer.header(
        [challenge], scopes=["repository:a:pull"], credentials=credentials, request=REQUEST, **more
    )


async def test_token_is_kept_until_it_expires_and_shared_by_concurrent_requests(
    authorizer, token_server, now
):
    challenge, server = await token_server()
    found = await asyncio.gather(*(get_header(authorizer, challenge) for _ in range(5)))
    assert set(found) == {"Bearer t1"}
    assert len(server.requests) == 1
    assert await get_header(authorizer, challenge, fresh=True) == "Bearer t2"
    now[0] += 200
    assert await get_header(authorizer, challenge) == "Bearer t3"


async def test_a_token_server_may_be_busy_for_a_moment(authorizer, token_server):
    answers = [503, 429, 200]

    async def busy(request):
        return web.json_response({"token": "t"}, status=answers.pop(0))

    challenge, _ = await token_server(busy)
    assert (await authorizer.fetch_token(challenge, ["x"], ANONYMOUS)).value == "t"


async def test_tokens_of_different_credentials_arent_mixed(authorizer, token_server):
    challenge, server = await token_server()
    users = (ANONYMOUS, Credentials("me", "x"), Credentials("me", "y"))
    assert len({await get_header(authorizer, challenge, one) for one in users}) == 3
    assert server.requests[0][2] is None
    assert server.requests[1][2].startswith("Basic ")


async def test_identity_token_is_exchanged_by_post(authorizer, token_server):
    async def answer(request):
        form = await request.post()
        assert (form["grant_type"], form["refresh_token"]) == ("refresh_token", "idt")
        return web.json_response({"access_token": "fine"})

    challenge, server = await token_server(answer)
    found = await get_header(authorizer, challenge, Credentials("<token>", "", "idt"))
    assert (found, server.requests[0][0]) == ("Bearer fine", "POST")


async def test_refused_and_unreadable_tokens_are_errors(authorizer, token_server):
    async def answer(request):
        if request.query.get("account"):
            return web.json_response({"details": "incorrect username or password"}, status=401)
        return web.Response(text="not json")

    challenge, _ = await token_server(answer)
    with pytest.raises(ErrorAnswer, match="incorrect username or password"):
        await authorizer.fetch_token(challenge, [], Credentials("me", "x"))
    with pytest.raises(ErrorAnswer, match="unable to decode token response"):
        await authorizer.fetch_token(challenge, [], ANONYMOUS)


async def test_basic_without_credentials_says_so(authorizer):
    with pytest.raises(NoBasicCredentials, match='"http://reg/v2/x": no basic auth credentials'):
        await get_header(authorizer, Challenge("basic"))


async def test_credentials_are_not_sent_in_the_open(authorizer):
    challenge = Challenge("bearer", {"realm": "http://token.example/t", "service": "s"})
    for credentials in (Credentials("me", "secret"), Credentials(identity_token="t")):
        with pytest.raises(ErrorAnswer, match="isn't encrypted"):
            await authorizer.fetch_token(challenge, ["x"], credentials)


async def test_an_endless_token_is_not_read_whole(authorizer, token_server):
    challenge, _ = await token_server(always(body=b" " * (3 << 20)))
    with pytest.raises(InvalidArgument, match="larger than"):
        await authorizer.fetch_token(challenge, ["x"], ANONYMOUS)
