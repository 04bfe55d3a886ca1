"""The dashboard of a manager has the swarm's nodes and services."""

from integration.dashboard.served import Served


def test_a_manager_s_overview_has_nodes_and_services(swarm, tmp_path):
    manager = swarm.nodes[0]
    swarm.serve(manager, "shown", 3, "-e", "TOKEN=hunter2")
    try:
        swarm.until_running(manager, "shown", 3)
        with Served(manager.host, tmp_path) as served:
            page = served.read()
            assert f"node1 ready leader {manager.address} node2 ready worker" in page
            assert "shown 3/3 busybox latest" in page
            assert "hunter2" not in served.get()[1]
    finally:
        manager.docker("service", "rm", "shown")
