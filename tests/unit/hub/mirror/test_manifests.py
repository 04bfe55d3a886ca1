"""When a tag is asked for again, told by a clock of the test's own."""

import asyncio

from sampan.hub.mirror.cache import MirrorCacheStore
from sampan.hub.mirror.manifests import BACKOFF_S, MirrorManifestCache
from sampan.hub.mirror.settings import Upstream
from sampan.lib.concurrency.workers import Workers
from sampan.registry.failures import Unreachable
from unit.hub.running import digest_of

UPSTREAM = Upstream("docker.io", "http://127.0.0.1:1")


class Remote:
    """Notes what it is asked; no network."""

    def __init__(self):
        self.asked = []
        self.is_gone = False

    async def resolve_digest(self, _upstream, _name, tag):
        self.asked.append(f"HEAD {tag}")
        if self.is_gone:
            raise Unreachable(method="HEAD", url="", reason="gone")
        return digest_of(b"{}")

    async def read_manifest(self, _upstream, _name, tag):
        self.asked.append(f"GET {tag}")
        return b"{}", "text/plain", ""


def test_a_tag_is_cached_for_its_ttl_and_an_unresponsive_registry_gets_a_backoff(tmp_path):
    now = [1000.0]
    remote = Remote()
    manifests = MirrorManifestCache(
        remote, MirrorCacheStore(tmp_path, 0), Workers(1), age_s=600, clock=lambda: now[0]
    )

    def pull_after(seconds: float) -> list[str]:
        now[0] += seconds
        remote.asked.clear()
        _, payload = asyncio.run(manifests.get(UPSTREAM, "library/nginx", "1"))
        assert payload == b"{}"
        return list(remote.asked)

    assert pull_after(0) == ["GET 1"]
    assert pull_after(599) == []
    assert pull_after(1) == ["HEAD 1"]
    assert pull_after(1) == []
    remote.is_gone = True
    assert pull_after(600) == ["HEAD 1"]
    assert pull_after(BACKOFF_S - 1) == []
    remote.is_gone = False
    assert pull_after(1) == ["HEAD 1"]
    assert pull_after(1) == []
