"""Whose failure proves nothing, what doesn't fit into the memory, and a swarm's gaps."""

from unittest.mock import Mock

import pytest

from sampan.backup_worker.restore_test.start_groups import CopyFailure, find_inconclusive
from sampan.backup_worker.restore_test.starting import InsufficientMemory, check_memory
from sampan.backup_worker.server import list_swarm_omissions
from sampan.engine.definitions.model import ContainerDefinition
from sampan.wire.containers import CreateRequest, HealthConfig
from sampan.wire.extensions.labels import BACKUP_DUMP, COMPOSE_PREFIX

ENDED = CopyFailure("ended with status 1")


def define(name, needs="", labels=(), **settings):
    own = {
        f"{COMPOSE_PREFIX}project": "p",
        f"{COMPOSE_PREFIX}service": name,
        f"{COMPOSE_PREFIX}depends_on": needs,
    }
    return ContainerDefinition(
        Name=name, Request=CreateRequest(Labels=own | dict(labels), **settings)
    )


def list_excused(containers, failures, unstarted=()):
    return sorted(find_inconclusive({old.Name: old for old in containers}, failures, unstarted))


def test_a_missing_peer_container_exempts_only_its_dependents():
    containers = [
        define("panel", "db:service_started"),
        define("db", Env=["POSTGRES_DB=panel"]),
        define("app", Env=["URL=http://panel:9000/"]),
        define("worker", "app:service_started"),
        define("proxy"),
        define("wiki", Env=["URL=http://panels/"]),
    ]
    failures = dict.fromkeys(["db", "app", "worker", "wiki"], ENDED)
    failures["proxy"] = CopyFailure("ended", ['host not found in upstream "panel"'])
    assert list_excused(containers, failures, ["panel"]) == ["app", "proxy", "worker"]


def test_needing_external_access_does_not_exempt_a_database():
    def check(command):
        return HealthConfig(Test=["CMD-SHELL", command])

    containers = [
        define("pings", Healthcheck=check("ping -c1 1.1.1.1")),
        define("asks", Healthcheck=check("curl -sf https://example.com/")),
        define("local", Healthcheck=check("curl -f http://127.0.0.1/ http://localhost/")),
        define("db", labels={BACKUP_DUMP: "postgres"}),
    ]
    failures = dict.fromkeys(["pings", "asks", "local"], ENDED)
    failures["db"] = CopyFailure("ended", ["Network is unreachable"], has_unroutable_traffic=True)
    assert list_excused(containers, failures) == ["asks", "pings"]


@pytest.mark.parametrize("key", ["anon", "rss"])
def test_copies_need_as_much_memory_as_their_originals(key):
    client = Mock()
    client.find.return_value = {"memory_stats": {"stats": {key: 1 << 50}}}
    with pytest.raises(InsufficientMemory, match="of memory, and the machine can spare"):
        check_memory(client, [define("large")])


def test_a_manager_reports_the_nodes_whose_volumes_it_does_not_have():
    nodes = [
        {"NodeID": name, "Hostname": f"host-{name}", "Volumes": volumes, "Error": error}
        for name, volumes, error in [
            ("a", ["data"], ""),
            ("b", ["data"], ""),
            ("c", [], "the node is down"),
            ("d", [], ""),
        ]
    ]
    answers = {
        "/info": {"Swarm": {"ControlAvailable": True, "NodeID": "a"}},
        "/sampan/swarm/volumes": nodes,
    }
    gaps = list_swarm_omissions(Mock(get=answers.get), [])
    assert gaps[-1].startswith("The volumes of host-b, host-c aren't saved")
