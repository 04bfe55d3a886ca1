"""A project moves between whole releases, whatever happens to its client."""

import os
import re
import signal

import pytest

from integration.harness import BUSYBOX, eventually
from integration.updates.released_shop import await_line
from integration.updates.test_other_writers import list_problems

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("lost", ["client", "daemon"])
def test_the_engine_finishes_a_deploy_that_lost_its_client_or_daemon(shop, lost):
    shop.up(1)
    with shop.held_in_web("up", "-d", version=2) as (client, release):
        if lost == "client":
            client.send_signal(signal.SIGHUP)
        else:
            shop.engine.restart()
            assert "the engine finishes the change" in client.stdout.read()
        assert client.wait() != 0
        release()
    shop.await_idle()
    assert shop.read_versions() == "2 2 2"
    assert shop.read_history() == {1: "done", 2: "active"}
    assert "FAILED" not in shop.run("history")


def test_a_rollback_skips_the_release_that_failed(shop):
    shop.up(1)
    assert "shop is between releases 1 and 2" in shop.fail("web", 2)
    assert shop.read_versions() == "2 1 1"
    assert eventually(shop.find_problem)["Command"] == "sampan compose -p shop rollback"
    assert "has failed before, in change 2" in shop.up(2, status=1)
    shop.up(3)
    eventually(lambda: not shop.find_problem())
    assert "did not make a working release" in shop.run("rollback", "--to", "2", status=1)
    assert shop.run("rollback").startswith("Rolling back shop from release 4 to release 1")
    assert shop.read_versions() == "1 1 1"
    assert "was rolled back before, as release 4" in shop.up(3)


@pytest.mark.parametrize("update", ["rolling", ""])
def test_a_rollback_restores_a_renamed_service_with_its_volume(shop, update):
    shop.update = update
    shop.services["worker"]["volumes"].append("/state")
    shop.up(1)
    shop.engine.sampan("exec", "shop-worker-1", "touch", "/state/kept")
    shop.services["queue"] = shop.services.pop("worker")
    shop.up(2, "--remove-orphans")
    shop.run("rollback")
    assert shop.map_versions() == {"api": "1", "web": "1", "worker": "1"}
    shop.engine.sampan("exec", "shop-worker-1", "ls", "/state/kept")
    shop.run("rollback")
    assert shop.map_versions() == {"api": "2", "web": "2", "queue": "2"}


def test_a_rollback_keeps_a_service_whose_container_was_only_removed_by_hand(shop):
    shop.up(1)
    shop.run("rm", "-sf", "worker")
    shop.up(2)
    assert "worker is not rolled back" in shop.run("rollback")
    assert shop.read_versions() == "1 1 2"


def test_a_repeated_rollback_reverses_only_one_whose_result_was_received(shop):
    shop.up(1)
    shop.up(2)
    with shop.held_in_web("rollback", version=1) as (client, release):
        client.kill()
        release()
    shop.await_idle()
    assert "Nothing was changed now" in shop.run("rollback")
    assert shop.read_versions() == "1 1 1"
    shop.run("rollback")
    assert shop.read_versions() == "2 2 2"
    shop.run("rollback", "--to", "1")
    assert shop.read_versions() == "1 1 1"


def test_a_repeated_rollback_finishes_one_that_failed(shop):
    shop.up(1)
    shop.up(2)
    (failure := shop.flags / "fail-web-1").touch()
    shop.run("rollback", status=1)
    assert shop.read_versions() == "1 2 2"
    eventually(lambda: "rollback of shop" in list_problems(shop.engine))
    failure.unlink()
    assert "shop-api-1" not in shop.run("rollback")
    assert shop.read_versions() == "1 1 1"


def test_a_second_deploy_waits_and_plans_again(shop):
    shop.up(1)
    with (
        shop.held_in_web("up", "-d", version=2) as (first, release),
        shop.spawn("up", "-d", version=1) as second,
    ):
        assert "(up, by root" in await_line(second, "Waiting for change 2")
        release()
        assert (first.wait(), second.wait()) == (0, 0)
    assert shop.read_versions() == "1 1 1"


def test_a_deploy_plans_with_what_runs_after_its_build(shop):
    shop.up(1)
    build = {"dockerfile_inline": f"FROM {BUSYBOX}\nRUN sleep 3"}
    shop.services["built"] = shop.define("built", image="shop-built", build=build)
    with shop.spawn("--progress", "plain", "up", "-d", "--build", version=1) as slow:
        await_line(slow, "RUN sleep")
        slow.send_signal(signal.SIGSTOP)
        shop.up(2, "worker")
        slow.send_signal(signal.SIGCONT)
        assert slow.wait() == 0
    assert shop.read_versions() == "1 1 1 1"


def test_an_atomic_deploy_rolls_back_and_that_is_never_reversed(shop):
    shop.update = "atomic"
    shop.up(1)
    shop.up(2)
    shop.services["added"] = shop.define("added")
    assert shop.fail("worker", 3).endswith("shop is back at release 2\n")
    assert shop.read_versions() == "2 2 2"
    assert shop.read_history() == {1: "done", 2: "active", 3: "failed", 4: "done"}
    assert not shop.find_problem()
    assert re.search("was rolled back .*by the engine", shop.engine.sampan("why", "api").stdout)
    shop.run("rollback")
    assert shop.read_versions() == "1 1 1"
    assert re.search("was rolled back .*by root", shop.engine.sampan("why", "api").stdout)


def test_an_atomic_deploy_is_retained_after_a_stop_first_cutover_until_down(shop):
    shop.services["api"]["volumes"].append("/state")
    shop.up(1)
    assert "not rolled back automatically: the new version of api" in shop.fail(
        "web", 2, "--atomic"
    )
    assert shop.read_versions() == "2 1 1"
    eventually(shop.find_problem)
    shop.run("down")
    eventually(lambda: not shop.find_problem())


def test_ctrl_c_ends_the_current_step_and_rolls_an_atomic_deploy_back(shop):
    shop.up(1)
    with shop.held_in_web("up", "-d", "--atomic", version=2) as (client, release):
        client.send_signal(signal.SIGINT)
        await_line(client, "Cancelling")
        release()
        assert "shop is back at release 1" in client.stdout.read()
        assert client.wait() == 130
    assert shop.read_versions() == "1 1 1"


@pytest.mark.parametrize("command", ["stop", "down"])
def test_stop_and_down_cancel_a_hung_deploy_without_a_rollback(shop, command):
    shop.up(1)
    with shop.held_in_web("up", "-d", "--atomic", version=2) as (client, _):
        shop.run(command)
        assert "change 2 was cancelled" in client.stdout.read()
    assert shop.engine.call("GET", "/info")["ContainersRunning"] == 0
    shop.up(3)
    assert shop.read_versions() == "3 3 3"


@pytest.mark.parametrize("failing", ["web", "side"])
def test_a_service_and_its_sidecar_switch_together_or_not_at_all(shop, failing):
    def read_namespaces():
        words = ("readlink", "/proc/1/ns/net")
        return {
            shop.engine.sampan("exec", f"shop-{name}-1", *words).stdout for name in shop.services
        }

    shop.services = {
        "web": shop.define("web"),
        "side": shop.define("side", network_mode="service:web"),
    }
    shop.up(1)
    assert "was undone" in shop.fail(failing, 2)
    assert shop.map_versions() == {"side": "1", "web": "1"}
    assert len(read_namespaces()) == 1
    shop.up(3)
    assert shop.map_versions() == {"side": "3", "web": "3"}
    assert len(read_namespaces()) == 1
    shop.run("--dry-run", "up", "-d", version=3)  # the sidecar has the config hash of its new owner
    shop.run("rollback")
    assert shop.map_versions() == {"side": "1", "web": "1"}
    assert len(read_namespaces()) == 1


def test_dependents_switch_while_old_containers_stop_and_a_kill_is_reported(shop):
    shop.services["api"] |= {"stop_signal": "TERM", "stop_grace_period": "1h"}
    shop.up(1)
    old_pid = shop.engine.read_state("shop-api-1")["Pid"]
    with shop.spawn("up", "-d", version=2) as client:
        await_line(client, "shop-worker-1  Replaced")
        assert client.poll() is None
        os.kill(old_pid, signal.SIGKILL)
        assert "was killed: set `init: true`" in client.stdout.read()
        assert client.wait() == 0


def test_a_rollback_never_returns_to_a_release_that_was_cancelled_in_its_last_step(shop):
    shop.services = {"web": shop.define("web")}
    shop.up(1)
    with shop.held_in_web("up", "-d", "--atomic", version=2) as (client, release):
        client.send_signal(signal.SIGINT)
        await_line(client, "Cancelling")
        release()
        assert client.wait() == 130
    shop.up(3)
    shop.run("rollback")
    assert shop.read_versions() == "1"


@pytest.mark.parametrize("update", ["rolling", ""])
def test_a_rollback_starts_the_dependents_that_a_failed_deploy_stopped(shop, update):
    shop.update = update
    shop.services["api"]["x-sampan"] = {"update": "recreate"}
    shop.services["web"]["depends_on"] = {"api": {"condition": "service_healthy", "restart": True}}
    shop.services["web"]["environment"]["V"] = "fixed"
    del shop.services["worker"]
    shop.up(1)
    shop.fail("api", 2)
    shop.run("rollback")
    assert shop.read_versions() == "1 fixed"


def test_a_rollback_removes_an_added_database_after_its_users(shop):
    shop.services = {"web": shop.define("web")}
    shop.up(1)
    shop.services["cache"] = shop.define("cache", volumes=["/data"])
    shop.up(2)
    output = shop.run("rollback")
    assert output.index("shop-web-1  Switched") < output.index("shop-cache-1  Stopping")


def test_an_up_of_another_service_does_not_turn_a_failure_into_a_release(shop):
    shop.update = ""
    shop.services["api"]["environment"]["V"] = "fixed"
    shop.up(1)
    shop.fail("web", 2, "--wait")
    shop.up(2, "api")
    shop.up(3)
    shop.run("rollback")
    assert shop.read_versions() == "fixed 1 1"


def test_an_atomic_deploy_starts_no_recreated_service_after_a_failure(shop):
    shop.services["worker"]["x-sampan"] = {"update": "recreate"}
    shop.up(1)
    assert shop.fail("web", 2, "--atomic").endswith("shop is back at release 1\n")
    assert shop.read_versions() == "1 1 1"


def test_a_deploy_reports_when_the_old_sidecar_fails_to_restart(shop):
    side = shop.define("side", network_mode="service:web", restart="always")
    shop.services = {"web": shop.define("web"), "side": side}
    shop.up(1)
    (shop.flags / "fail-side-1").touch()
    output = shop.fail("side", 2)
    assert "its sidecar shop-side-1 exited with status 1" in output
    assert "THE SERVICE IS DOWN, as the old container of shop-side-1 exited" in output
