"""The tours, of which a whole run takes every fourth. `scripts/test --full` takes all.

A tour walks at length through features that have quick tests of their own, mostly with foreign
programs or on several machines. The test of a guard is never a tour: it shows that Sampan refuses
something, keeps a stranger out or leaves data alone.

Each entry is the beginning of node ids below tests/. The turns take about equally long.
"""

TURNS = (
    (
        "acceptance/test_tutorial_microblog.py",
        "acceptance/test_behind_proxies.py",
        "integration/backup/test_whole_server.py",
        "integration/build/test_buildx.py",
        "integration/build/test_outputs.py",
        "integration/build/test_sampan_buildx.py",
        "integration/clocks/test_swarm_clock.py",
        "integration/hub/test_accounts_postgresql.py",
        "integration/hub/test_automation_postgresql.py",
        "integration/hub/test_postgresql.py",
        "integration/internet/test_domain_requests.py",
        "integration/real_programs/test_tools.py",
        "integration/swarm/three_managers/",
    ),
    (
        "acceptance/test_tutorial_engine.py",
        "acceptance/test_manual.py::test_the_commands_succeed[engine]",
        "acceptance/test_manual.py::test_the_commands_succeed[first-image]",
        "contract/compose/test_corpus.py",
        "integration/compose/test_sent_files.py",
        "integration/hub/test_several_hubs.py",
        "integration/real_programs/test_databases.py",
        "integration/recorder/test_sites.py",
        "integration/swarm/one_manager/",
        "integration/updates/test_docker_compose.py",
    ),
    (
        "acceptance/test_tutorial_hub.py",
        "acceptance/test_tutorial_swarm.py",
        "acceptance/test_manual.py::test_the_commands_succeed[hub]",
        "integration/backup/test_lost_machine.py",
        "integration/dashboard/test_engines.py",
        "integration/dashboard/test_refreshing.py",
        "integration/engine/test_reliability.py",
        "integration/packaging/test_wheel.py",
        "integration/real_programs/test_monitors.py",
        "integration/registry/test_real_servers.py",
        "integration/swarm/test_external_ca.py",
        "integration/swarm/test_external_etcd.py",
        "integration/unprivileged/test_engines.py",
        "integration/updates/test_proxies.py",
    ),
    (
        "acceptance/test_manual.py::test_the_commands_succeed[swarm]",
        "acceptance/test_stacks.py",
        "contract/compose/test_convert.py",
        "integration/backup/test_loading_dumps.py",
        "integration/compose/test_one_login.py",
        "integration/compose/test_watching.py",
        "integration/engine/test_stalls.py",
        "integration/hub/test_automation.py",
        "integration/hub/test_ssh_sources.py",
        "integration/internet/test_domain_reloads.py",
        "integration/internet/test_domains.py",
        "integration/recorder/test_swarm_faults.py",
        "integration/swarm/test_cli.py",
        "integration/swarm/test_interrupted.py",
    ),
)


def waits_for_its_turn(node_id: str, turn: int) -> bool:
    """Return whether a test belongs to a tour of another turn."""
    others = (tours for number, tours in enumerate(TURNS) if number != turn % len(TURNS))
    return any(node_id.removeprefix("tests/").startswith(tours) for tours in others)
