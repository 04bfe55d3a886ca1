"""The tours, of which a whole run takes every eighth. `scripts/test --full` takes all.

A tour walks at length through features that have quick tests of their own: with foreign programs,
on several machines or in many variants. The test of a guard is never a tour: it shows that Sampan
refuses something, keeps a stranger out or leaves data alone.

TURNS has the beginnings of node ids below tests/, so that the turns take about equally long. Guards
in these files are marked `guard`. A single tour in another file is marked `tour`, and its variants
are spread over the turns.
"""

from zlib import crc32

import pytest

TURNS = (
    (
        "acceptance/test_tutorial_microblog.py",
        "integration/backup/test_whole_server.py",
        "integration/build/test_buildx.py",
        "integration/build/test_outputs.py",
        "integration/build/test_sampan_buildx.py",
        "integration/clocks/test_swarm_clock.py",
        "integration/hub/test_accounts_postgresql.py",
        "integration/hub/test_automation_postgresql.py",
        "integration/hub/test_postgresql.py",
    ),
    (
        "acceptance/test_manual.py::test_the_commands_succeed[first-image]",
        "acceptance/test_tutorial_engine.py",
        "contract/compose/test_corpus.py",
        "integration/compose/test_sent_files.py",
        "integration/hub/test_several_hubs.py",
        "integration/updates/test_docker_compose.py",
    ),
    (
        "acceptance/test_manual.py::test_the_commands_succeed[hub]",
        "acceptance/test_tutorial_hub.py",
        "integration/backup/test_lost_machine.py",
        "integration/dashboard/test_engines.py",
        "integration/dashboard/test_refreshing.py",
        "integration/hub/test_clients.py",
        "integration/packaging/test_wheel.py",
        "integration/registry/test_real_servers.py",
        "integration/updates/test_hook.py",
    ),
    (
        "acceptance/test_stacks.py",
        "contract/compose/test_convert.py",
        "integration/backup/test_loading_dumps.py",
        "integration/compose/test_one_login.py",
        "integration/compose/test_watching.py",
        "integration/engine/test_stalls.py",
        "integration/hub/test_automation.py",
        "integration/hub/test_manifest_lists.py",
        "integration/hub/test_ssh_sources.py",
    ),
    (
        "acceptance/test_behind_proxies.py",
        "integration/internet/test_domain_requests.py",
        "integration/swarm/three_managers/",
    ),
    (
        "acceptance/test_manual.py::test_the_commands_succeed[engine]",
        "acceptance/test_tutorial_daemon.py",
        "integration/real_programs/test_databases.py",
        "integration/recorder/test_sites.py",
        "integration/swarm/one_manager/",
    ),
    (
        "acceptance/test_tutorial_swarm.py",
        "integration/engine/test_reliability.py",
        "integration/real_programs/test_monitors.py",
        "integration/swarm/test_external_ca.py",
        "integration/swarm/test_external_etcd.py",
        "integration/unprivileged/test_engines.py",
        "integration/updates/test_proxies.py",
    ),
    (
        "acceptance/test_manual.py::test_the_commands_succeed[swarm]",
        "integration/internet/test_domain_reloads.py",
        "integration/internet/test_domains.py",
        "integration/real_programs/test_tools.py",
        "integration/recorder/test_swarm_faults.py",
        "integration/swarm/test_cli.py",
        "integration/swarm/test_interrupted.py",
    ),
)


def waits_for_its_turn(test: pytest.Item, turn: int) -> bool:
    """Return whether a test is a tour of another turn."""
    if test.get_closest_marker("guard"):
        return False
    own = list_turns(test.nodeid.removeprefix("tests/"))
    if not own and test.get_closest_marker("tour"):
        own = [crc32(test.nodeid.encode()) % len(TURNS)]
    return bool(own) and turn % len(TURNS) not in own


def list_turns(name: str) -> list[int]:
    """Return the turns that name a test or its file."""
    return [number for number, tours in enumerate(TURNS) if name.startswith(tours)]
