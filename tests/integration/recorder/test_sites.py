"""Sites behind a real Caddy: their outages, their requests, and what is no outage."""

import json
import random
import re
import signal

import pytest

from faults import nights, site_nights
from integration.harness import BUSYBOX, eventually
from integration.internet.counted import HOST_MOUNTS

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def night():
    with site_nights.open_site_night(calm="8s") as opened:
        yield opened


def test_each_outage_gives_one_alert_and_harmless_events_none(night):
    plan = site_nights.SITE_FAULTS + site_nights.SITE_WORKS
    faults = nights.live_through(night, plan, random.Random(1), owners=6).faults
    assert not faults, "\n".join(faults)


def test_requests_are_counted_once_anonymously_and_shown(night):
    server = night.engine
    night.serve("counted")
    night.await_status("counted", 200)

    def read_sum():
        [sums] = server.call("GET", "/sampan/history?name=counted.test")["Requests"]
        return sums["Count"], sums["Errors"]

    before = eventually(lambda: read_sum()[0] and read_sum())
    server.restart(signal.SIGTERM)
    for path in ("/?secret=s3cret", "/", "/", "/broken"):
        night.visit("counted", path)
    expected = before[0] + 4, before[1] + 1
    eventually(lambda: read_sum() == expected)
    why = server.sampan("why", "countde")
    assert "The closest match is counted" in why.stderr
    assert f"counted.test in the last hour: {expected[0]} requests" in why.stdout
    chart = server.sampan("stats", "--since", "1h", "counted").stdout
    assert all(f"\n  {row}" in chart for row in ("Deploys", "Count", "5xx", "Time"))
    kept = b"".join(file.read_bytes() for file in (server.home / "data").glob("recorder.db*"))
    kept += (server.home / "data/domains/caddy/run/requests.log").read_bytes()
    assert (b"s3cret" in kept, server.visitor.ipv4.encode() in kept) == (False, False)
    server.docker("rm", "-f", "counted")


@pytest.mark.parametrize("order", ["rolling", "stop-first"])
def test_an_update_is_accepted_only_if_its_probe_succeeds(night, order):
    def deploy(mode):
        service = {
            "image": BUSYBOX,
            "command": ["sh", "-c", site_nights.APP.replace("$", "$$")],
            "volumes": HOST_MOUNTS,
            "environment": {"MODE": mode},
            "labels": {"org.sampan.domain": "judged.test", "org.sampan.domain.check": "/healthz/"},
            "restart": "always",
            "x-sampan": {
                "update": {"order": order, "monitor": "200ms", "drain": "1s", "timeout": "5s"}
            },
        }
        file.write_text(json.dumps({"services": {"web": service}}))
        return night.sampan(*compose, "up", "-d", check=False)

    file = night.folder / "judged.yaml"
    compose = "compose", "-p", "judged", "-f", file
    assert deploy("well").returncode == 0
    refused = deploy("sick")
    assert "fails its check (GET /healthz/ answers with status 404)" in refused.stderr
    night.await_status("judged", 200, "/healthz")
    assert deploy("pages").returncode == 0
    night.sampan(*compose, "down")


def test_an_open_outage_survives_a_daemon_restart_and_the_timeline_shows_its_end(night):
    server = night.engine
    night.serve("lasting")
    night.await_own_request("lasting")
    night.set_mode("lasting", "broken")
    night.inbox.await_one("site lasting.test")
    server.restart()
    assert "site lasting.test was down" in server.sampan("why", "lasting").stdout
    night.set_mode("lasting", "well")
    night.inbox.await_one("site lasting.test", "resolved")
    # The daemon may be killed while it sends the first, which then comes again with the same id.
    assert len({message["id"] for message in night.inbox.list_about("site lasting.test")}) == 2
    assert night.why("site lasting.test").startswith("Resolved since ")
    story = server.sampan("why", "lasting").stdout.partition("What happened")[2]
    assert re.search(r"site lasting.test was down.*\n.*site lasting.test answered again", story)
    server.docker("rm", "-f", "lasting")
