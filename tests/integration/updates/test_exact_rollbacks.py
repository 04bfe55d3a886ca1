"""A rollback returns to exactly what it says."""

import json
import re
import shlex

import pytest

from integration.harness import BUSYBOX
from integration.updates.released_shop import await_line
from integration.updates.test_other_writers import list_problems

pytestmark = pytest.mark.timeout(300)

MIGRATED = {"migrate": {"condition": "service_completed_successfully"}}


def use_database(shop):
    """Reduce the project to `web` with snapshots, and a `db` that it does not depend on yet."""
    shop.services = {"db": shop.define("db"), "web": shop.define("web")}
    shop.services["db"]["volumes"].append("/data")
    shop.services["db"]["environment"]["V"] = "fixed"
    shop.services["web"]["x-sampan"] = {"update": {"snapshot": True}}


def run_in(shop, service, script):
    return shop.engine.sampan("exec", f"shop-{service}-1", "sh", "-c", script).stdout.split()


def test_the_data_includes_a_dependency_that_the_same_deploy_adds(shop):
    use_database(shop)
    shop.up(1)
    shop.services["web"]["depends_on"] = ["db"]
    shop.up(2)
    run_in(shop, "db", "touch /data/migrated")
    (failure := shop.flags / "fail-web-1").touch()
    output = shop.run("rollback", status=1)
    assert output.endswith("sampan compose -p shop rollback --with-data\n")
    assert "only a backup" not in output
    failure.unlink()
    for _ in range(2):  # the second time, `web` no longer has the dependency
        assert "restore the volume /data of db" in shop.run("rollback", "--with-data")
        assert run_in(shop, "db", "ls /data; touch /data/again") == []
    assert shop.read_versions() == "fixed 1"


@pytest.mark.parametrize("order", ["rolling", "recreate"])
def test_the_data_includes_what_the_old_version_saved_at_its_stop(shop, order):
    script = "trap 'touch /data/saved-$$V; exit' TERM; touch /up; sleep 600 & wait"
    web = shop.define("web", command=["sh", "-c", script], stop_signal="TERM", volumes=["/data"])
    web["x-sampan"] = {"update": {"order": order, "snapshot": True}}
    shop.services = {"api": shop.define("api"), "web": web}
    shop.up(1, "--wait")
    shop.up(2, "--wait")
    shop.run("rollback", "--with-data")
    assert run_in(shop, "web", "ls /data") == ["saved-1"]


def test_a_rollback_to_before_a_failed_attempt_offers_the_later_state(shop):
    use_database(shop)
    shop.services["web"]["depends_on"] = ["db"]
    shop.services["web"]["pre_start"] = [{"command": ["true"]}]
    shop.up(1)
    shop.fail("web", 2)
    run_in(shop, "db", "touch /data/between")
    shop.up(3)
    command = re.search("ago, run: sampan (.*)", shop.run("rollback", "--with-data"))[1]
    assert run_in(shop, "db", "ls /data") == []
    shop.engine.sampan(*shlex.split(command))
    assert run_in(shop, "db", "ls /data") == ["between"]
    assert shop.read_versions() == "fixed 1"


def test_a_resumed_deploy_that_succeeds_reports_no_changed_data(shop):
    use_database(shop)
    shop.services["web"] |= {"depends_on": ["db"], "pre_start": [{"command": ["true"]}]}
    shop.up(1)
    with shop.held_in_web("up", "-d", "--force-recreate", "web", version=1) as (_, release):
        shop.engine.restart()
        assert not any(subject.startswith("data of") for subject in list_problems(shop.engine))
        release()
    shop.await_idle()
    assert shop.read_history()[2] == "active"
    assert not any(subject.startswith("data of") for subject in list_problems(shop.engine))


def test_a_failed_atomic_deploy_returns_to_the_previous_scale(shop):
    shop.update = "atomic"
    del shop.services["worker"]
    shop.up(1, "--scale", "api=2")
    previous = shop.map_versions()
    for version, failing, scale in [(2, "api", 3), (3, "web", 3), (4, "web", 1)]:
        shop.fail(failing, version, "--scale", f"api={scale}")
        assert shop.map_versions() == previous
        assert len(shop.engine.call("GET", "/containers/json?all=1")) == len(previous)
    shop.services["web"]["x-sampan"] = {"update": "recreate"}
    shop.up(5, "--scale", "web=2")
    shop.fail("api", 6)  # a recreated service loses its surplus replica first
    assert shop.map_versions() == {"api": "5", "web": "5", "web-2": "5"}
    shop.run("rollback")
    assert shop.map_versions() == {"api": "1", "web": "1", "web-2": "1"}


def test_a_failed_atomic_deploy_leaves_no_new_version_in_place_of_a_missing_container(shop):
    shop.update = "atomic"
    shop.services["migrate"] = {"image": BUSYBOX, "command": "true", "network_mode": "none"}
    shop.services["api"]["depends_on"] = MIGRATED
    shop.up(1)
    shop.engine.sampan("rm", "-f", "shop-web-1", "shop-migrate-1")
    shop.fail("worker", 2)
    assert shop.map_versions() == {"api": "1", "worker": "1"}
    assert "outside a recorded change: web" in shop.run("history")
    assert "use --to 1" in shop.run("rollback", "--to", "3", status=1)
    assert "release 0 is not in the history" in shop.run("rollback", "--to", "0", status=1)


def test_history_and_rollback_name_the_services_with_unrecorded_changes(shop):
    shop.up(1)
    shop.up(2, "api")
    shop.run("create", "--force-recreate", "web", version=3)
    shop.run("start")
    assert json.loads(shop.run("history", "--format", "json").splitlines()[0])["Modified"] == [
        "api",
        "web",
    ]
    assert " modified " in shop.run("history")
    output = shop.run("--dry-run", "rollback", status=2)
    assert "changed outside a recorded change: api, web" in output
    assert "web will not be as in release 1" in output
    shop.up(3, "web")
    assert "modified" not in shop.run("history")


@pytest.mark.parametrize(
    "broken", ["", "name: shop\nservices: {web: {image: '${NONE:?}'}}", "services: ["]
)
def test_a_rollback_works_whatever_the_file_contains(shop, broken):
    tool = shop.define("tool", profiles=["tools"], configs=["settings"], secrets=["key"])
    shop.services = {"web": shop.define("web"), "tool": tool}
    shop.top_level = {
        "configs": {"settings": {"content": "a"}},
        "secrets": {"key": {"environment": "V"}},
    }
    shop.up(1)
    shop.up(2)
    if broken:
        shop.file.write_text(broken)
    assert (
        "shop-web-1  Rolled back"
        in shop.engine.sampan("compose", "-f", shop.file, "rollback").stderr
    )
    assert shop.read_versions() == "1"


def test_a_rollback_is_refused_if_its_volume_was_removed(shop):
    shop.services = {"web": shop.define("web", volumes=["files:/files"])}
    shop.top_level = {"volumes": {"files": {"name": "files-${V}"}}}
    shop.up(1)
    shop.up(2)
    shop.engine.sampan("volume", "rm", "files-1")
    assert "needs the volume files-1, which was removed" in shop.run("rollback", status=1)


def test_a_stopped_container_follows_a_network_rename_after_a_rollback(shop):
    shop.services = {"migrate": {"image": BUSYBOX, "command": "true"}}
    shop.services["web"] = shop.define("web", depends_on=MIGRATED)
    shop.top_level = {"networks": {"default": {"name": "net-${V}"}}}
    shop.up(1)
    shop.up(2)
    shop.run("rollback")
    shop.up(2)
    assert list(shop.engine.inspect("shop-migrate-1")["NetworkSettings"]["Networks"]) == ["net-2"]
    shop.engine.sampan("network", "rm", "net-1")
    assert "needs the network net-1, which was removed" in shop.run("rollback", status=1)


def test_the_engine_replaces_networks_and_volumes_and_renames_without_its_client(shop):
    shop.update = "atomic"
    for service in shop.services.values():
        del service["network_mode"]
    shop.services["api"]["volumes"].append("cache:/cache")
    versioned = {"labels": {"version": "${V}"}}
    shop.top_level = {"networks": {"default": versioned}, "volumes": {"cache": versioned}}
    shop.up(1)
    run_in(shop, "api", "touch /cache/old")
    shop.engine.sampan(
        "run",
        "-d",
        "--name",
        "shop-guest",
        "-e",
        "V=0",
        "--network",
        "shop_default",
        BUSYBOX,
        "sleep",
        "600",
    )
    shop.services["web"]["container_name"] = "shop-front"
    with shop.spawn("up", "-d", "--yes", "web", version=2) as client:
        await_line(client, "Stopping")
    shop.await_idle()
    assert shop.map_versions() == {"api": "2", "front": "2", "guest": "0", "worker": "1"}
    network = shop.engine.call("GET", "/networks/shop_default")
    assert (network["Labels"]["version"], len(network["Containers"])) == ("2", 4)
    assert run_in(shop, "api", "ls /cache") == []
    assert "not rolled back automatically: a network or a volume was replaced" in shop.fail(
        "web", 3
    )


def test_the_update_of_a_dependency_by_run_is_a_stored_change(shop):
    shop.up(1)
    shop.run("run", "--rm", "-T", "web", "true", version=2)
    assert shop.read_history() == {1: "done", 2: "active"}
    assert shop.read_versions() == "2 1 1"
