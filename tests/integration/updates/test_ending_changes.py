"""The owner can end any change at once, and no change cuts another's old containers short."""

import signal
import subprocess

import pytest

from integration.harness import eventually
from integration.updates.released_shop import await_line
from integration.updates.test_other_writers import list_problems

pytestmark = pytest.mark.timeout(300)

NOW = "sampan compose -p shop rollback --now"


def is_running(script):
    return script in subprocess.check_output(["ps", "-eww", "-o", "args"], text=True)


def test_now_discards_a_version_that_never_becomes_ready(shop):
    shop.up(1)
    serving_pid = shop.engine.read_state("shop-web-1")["Pid"]
    with shop.held_in_web("up", "-d", version=2) as (client, _):
        client.send_signal(signal.SIGINT)
        assert NOW in await_line(client, "Cancelling")
        assert (
            "Change 2 of shop has been running" in shop.engine.sampan("status", check=False).stdout
        )
        shop.run("rollback", "--now")
        assert client.wait() == 130
    assert shop.read_versions() == "1 1 1"
    assert shop.engine.read_state("shop-web-1")["Pid"] == serving_pid
    assert not list_problems(shop.engine)


@pytest.mark.parametrize("kind", ["added", "sidecar", "recreated", "pre_stop", "plain"])
def test_now_ends_a_hanging_hook(shop, kind):
    shop.update = "" if kind == "plain" else "atomic"
    shop.services = {"api": shop.define("api"), "web": shop.define("web")}
    if kind == "sidecar":
        shop.services["web"]["pid"] = "service:api"
    if order := {"recreated": "recreate", "pre_stop": "stop-first"}.get(kind):
        shop.services["web"]["x-sampan"] = {"update": order}
    shop.up(1)
    hooked = shop.services.setdefault("added" if kind == "added" else "web", shop.define("added"))
    hook = f"sleep 9999; echo {shop.flags}"
    hooked["pre_stop" if kind == "pre_stop" else "post_start"] = [{"command": ["sh", "-c", hook]}]
    with shop.spawn("up", "-d", version=2) as client:
        eventually(lambda: is_running(hook))
        shop.run("rollback", "--now")
        assert client.wait() != 0
    assert shop.map_versions() == {"api": "1", "web": "1"}
    eventually(lambda: not is_running(hook))


def test_only_a_confirmed_now_kills_a_migration(shop):
    shop.services = {"web": shop.define("web")}
    shop.up(1)
    shop.services["migrate"] = shop.define("migrate")
    shop.services["web"]["depends_on"] = {
        "migrate": {"condition": "service_completed_successfully"}
    }
    with shop.spawn("up", "-d", version=2) as client:
        await_line(client, "shop-migrate-1  Waiting")
        assert NOW in shop.run("rollback", status=1)
        assert "add --yes" in shop.run("rollback", "--now", status=1)
        assert shop.map_versions() == {"migrate": "2", "web": "1"}
        shop.run("rollback", "--now", "--yes")
    assert shop.map_versions() == {"web": "1"}


def test_an_automatic_rollback_keeps_the_grace_period_but_a_forced_removal_does_not(shop):
    shop.services["api"] |= {"stop_signal": "TERM", "stop_grace_period": "1h"}
    shop.up(1)
    first = shop.engine.inspect("shop-api-1")["Id"]
    shop.services["api"]["stop_signal"] = "KILL"
    (shop.flags / "fail-web-2").touch()
    with shop.spawn("up", "-d", "--atomic", version=2) as client:
        await_line(client, "shop-api-1  Replaced")  # by the rollback: version 2 is gone
        assert shop.engine.read_state(first)["Running"]
        shop.engine.sampan("rm", "-f", "shop-api-1")
        assert client.wait() == 1
