"""`--public-url` with a path: the whole hub lies below it."""

import asyncio
import re

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.config import BadHubUsage, load
from sampan.hub.path_prefix import prefix_links
from sampan.hub.wiring import Hub
from unit.hub.whole import PASSWORD, Visitor, WholeHub


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    url = "http://example.org/images"
    with WholeHub(tmp_path_factory.mktemp("hub"), "alice", public_url=url) as running:
        running.push("alice/app", "1", who="alice")
        yield running


class Below(Visitor):
    """Asks as a proxy does that keeps the path."""

    def _call(self, method, path, body=None, **headers):
        path = path if path.startswith("/images") else "/images" + path
        return super()._call(method, path, body, **headers)


def test_every_link_includes_the_path_prefix(hub):
    alice = Below(hub, "alice")
    for path in ("", "/", "/r/alice/app", "/r/alice/app/tags", "/settings", "/explore?q=app"):
        assert alice.open(path).status == 200
        links = re.findall(r'(?:href|action|src)="(/[^"]*)"', alice.page)
        assert len(links) > 8
        assert all(link.startswith("/images/") for link in links)
        for link in {link for link in links if "static" in link or link.endswith("/tags")}:
            assert hub.get(link).status == 200
    assert "docker pull example.org/alice/app:1" in Below(hub).open("/r/alice/app").body.decode()


def test_forms_and_redirects_include_the_path_prefix(hub):
    visitor = Below(hub)
    answer = visitor.open("/settings")
    assert answer.headers["Location"] == "/images/login?next=%2Fsettings"
    answer = visitor.send("/login", name="alice", password=PASSWORD, next="/settings", follow=False)
    assert answer.headers["Location"] == "/images/settings"
    assert "Path=/images" in answer.headers["Set-Cookie"]


def test_a_proxy_may_strip_the_path_prefix(hub):
    assert '"/images/explore"' in hub.get("/explore").body.decode()


def test_docker_finds_the_registry_and_its_tokens(hub):
    assert hub.find_realm() == "http://example.org/images/token"
    assert hub.get("/images/token?service=sampan-hub").status == 200
    listed = hub.get("/images/v2/repositories/alice/?page_size=1")
    assert listed.json["count"] == 1
    assert hub.get("/images/none").status == 404
    assert hub.put("/images/v2/users/login").status in {404, 405}


def test_text_content_is_not_rewritten():
    page = '<a class="x" href="/a">href="/b"</a><form action="//else">/c</form><a href="?page=2">'
    assert prefix_links("/hub", page) == page.replace('href="/a"', 'href="/hub/a"')


def test_a_prefix_that_collides_with_a_hub_route_is_refused(tmp_path):
    config = load(["--root", str(tmp_path), "--public-url", "http://example.org/r"])
    with pytest.raises(InvalidArgument, match="the path /r is reserved"):
        asyncio.run(Hub(config).__aenter__())
    with pytest.raises(BadHubUsage, match="plain"):
        load(["--root", str(tmp_path), "--public-url", 'http://example.org/a"b'])
