"""Judging a site over many looks: one broken replica, and errors that come seldom."""

import itertools
from types import SimpleNamespace

import pytest

from sampan.engine.sites.checks import CheckedRoute, SiteProbeResult
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.sites import checker, replicas
from sampan.recorder.sites.requests import RequestTally
from sampan.recorder.sites.verdicts import HEALTHY, STOPPED, Outage, SiteState, make_failure

SETTINGS = parse_recorder_settings({})
NOBODY = RequestTally()
ERROR = RequestTally(count=1, errors=1)
SERVED = RequestTally(count=1, served=1)


class Site:
    """Containers that answer with their `statuses`, behind a proxy that takes them in turn."""

    def __init__(self, monkeypatch, statuses, check=""):
        self.statuses = statuses
        self.now_s = 0.0
        self.route = CheckedRoute("a.test", 80, check_path=check)
        state = SimpleNamespace(pid=1, paused=False, health=None)
        self.members = [
            SimpleNamespace(id=name, name=name, state=state, kind=None, replacement=None)
            for name in statuses
        ]
        self.turns = itertools.cycle(statuses)
        self.judge = checker.SiteChecker(
            settings=SETTINGS, workers=None, was_healthy=False, has_visitor_errors=False
        )
        monkeypatch.setattr(checker, "time", SimpleNamespace(monotonic=lambda: self.now_s))
        monkeypatch.setattr(checker, "probe_proxy", self.ask_proxy)
        monkeypatch.setattr(checker, "probe_container", self.ask_container)
        monkeypatch.setattr(replicas, "probe_container", self.ask_container)
        monkeypatch.setattr(replicas, "list_checked_routes", lambda _: [self.route])
        self.connections = set()
        monkeypatch.setattr(checker, "list_answered_connections", self.list_connections)

    async def list_connections(self, *_):
        return self.connections

    async def ask_proxy(self, *_):
        return SiteProbeResult(self.statuses[next(self.turns)])

    async def ask_container(self, container, *_):
        return SiteProbeResult(self.statuses[container.name])

    async def look(self, visits):
        self.now_s += SETTINGS.poll_interval_s
        return await self.judge.poll(self.route, self.members, visits, is_suspect=True)


@pytest.mark.parametrize("check", ["", "/healthz"])
async def test_a_broken_replica_is_reported_at_each_probe_until_it_responds(monkeypatch, check):
    site = Site(monkeypatch, {"web-1": 200, "web-2": 500}, check)
    named = make_failure(f"at its replica web-2, GET {check or '/'} answers with status 500")
    for visits in (NOBODY, SERVED, NOBODY, ERROR, RequestTally(9, 4, 5), NOBODY):
        assert await site.look(visits) == named
    site.statuses["web-2"] = 200
    assert await site.look(NOBODY) is HEALTHY


@pytest.mark.parametrize(
    ("visits", "is_down"),
    [
        ([ERROR, NOBODY] * 8, True),
        ([SERVED, *[ERROR] * 7] * 6, False),  # a scanner among few visitors
        ([ERROR] * 3 + [NOBODY] * 30, False),
    ],
)
async def test_infrequent_errors_count_if_they_persist_and_no_request_succeeds(
    monkeypatch, visits, is_down
):
    site = Site(monkeypatch, {"web-1": 500, "web-2": 500})
    outage = None
    has_lasted = False
    for tally in visits:
        verdict = await site.look(tally)
        if outage is None and verdict.state is SiteState.FAILING:
            outage = Outage(site.now_s, verdict.reason)
        if outage:
            outage.update(verdict, site.now_s)
            has_lasted |= outage.has_lasted(SETTINGS.failure_threshold_s, site.now_s)
    assert has_lasted == is_down


async def test_the_certificate_of_a_site_that_does_not_run_is_read_again(monkeypatch):
    site = Site(monkeypatch, {"web-1": 200})
    site.judge.proxy_response = SiteProbeResult(200, certificate=b"since renewed")
    monkeypatch.setattr(checker.verdicts, "evaluate_containers", lambda _: STOPPED)
    site.now_s += SETTINGS.cooldown_s
    assert await site.look(NOBODY) is STOPPED
    assert site.judge.proxy_response.certificate != b"since renewed"


async def test_over_budget_caddy_is_probed_only_after_a_failure_or_five_minutes(monkeypatch):
    site = Site(monkeypatch, {"web-1": 200})
    site.judge.handshakes.remaining = 0
    handshakes_s = []

    async def ask_proxy(*_):
        handshakes_s.append(site.now_s)
        return await site.ask_proxy()

    async def look():
        site.now_s += 30
        return await site.judge.poll(site.route, site.members, NOBODY, is_suspect=False)

    monkeypatch.setattr(checker, "probe_proxy", ask_proxy)
    monkeypatch.setattr(checker, "probe_upstream", site.ask_container)
    assert [await look() for _ in range(12)] == [HEALTHY] * 12
    site.statuses["web-1"] = 500
    assert await look() == make_failure("GET / answers with status 500")
    assert handshakes_s == [30, 330, 390]


async def test_only_a_connection_that_stays_open_outweighs_the_errors_of_crawlers(monkeypatch):
    site = Site(monkeypatch, {"mqtt-1": 502})
    for number in range(5):
        site.connections = {number}  # an error response that is being sent
        verdict = await site.look(ERROR)
    assert verdict.state is SiteState.FAILING
    assert [await site.look(visits) for visits in (NOBODY, ERROR, ERROR)] == [HEALTHY] * 3
