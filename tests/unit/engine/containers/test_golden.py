"""List and inspect answers against what a real engine (20.10.24) answered.

The records are made from the golden answers themselves, so every difference is one of the views.
"""

import json
from pathlib import Path

import pytest

from sampan.engine.containers import record
from sampan.engine.containers.record import Container
from sampan.engine.containers.views import parts as views
from sampan.engine.containers.views.inspect import make_network_settings, make_state_view
from sampan.engine.containers.views.rows import ContainerRow, summarise_row
from sampan.lib.go import gotime
from sampan.network.model import PublishedPort, SandboxEndpoint
from sampan.wire.codec import convert, to_plain
from sampan.wire.containers import ContainerConfig, EndpointSettings, HostSettings

GOLDEN = Path(__file__).parent / "golden"

# members of newer API versions, and of kernel memory, which is gone
EXTRA = {"GwPriority", "DNSNames"}
GONE = {"KernelMemory", "KernelMemoryTCP"}


def load(name):
    return json.loads((GOLDEN / f"{name}.json").read_text())


def container_of(golden):
    state = golden["State"]
    return Container(
        id=golden["Id"],
        name=golden["Name"][1:],
        created_ns=gotime.parse_ns(golden["Created"]),
        image_id=golden["Image"],
        chain_id=None,
        config=convert(golden["Config"], ContainerConfig),
        host=convert(golden["HostConfig"], HostSettings),
        argv=(golden["Path"], *golden["Args"]),
        state=record.RunState(
            pid=state["Pid"],
            started_ns=gotime.parse_ns(state["StartedAt"]),
            finished_ns=gotime.parse_ns(state["FinishedAt"]),
            exit_code=state["ExitCode"],
            health=record.Health() if "Health" in state else None,
        ),
        mounts=tuple(
            record.MountPoint(**{key.lower(): value for key, value in mount.items()})
            for mount in golden["Mounts"]
        ),
        networks={
            name: record.NetworkMembership(view["NetworkID"], _asked(view), _endpoint(name, view))
            for name, view in golden["NetworkSettings"]["Networks"].items()
        },
        ports=tuple(
            PublishedPort(
                key.partition("/")[2], int(key.partition("/")[0]), binding["HostIp"], 32769
            )
            for key, bindings in golden["NetworkSettings"]["Ports"].items()
            for binding in bindings
        ),
        sandbox=golden["NetworkSettings"]["SandboxKey"] if state["Pid"] else "",
    )


def _asked(view):
    return EndpointSettings(Aliases=view["Aliases"])


def _endpoint(name, view):
    if not view["EndpointID"]:
        return None
    return SandboxEndpoint(
        id=view["EndpointID"],
        network_id=view["NetworkID"],
        network_name=name,
        interface="eth0",
        mac=view["MacAddress"],
        ipv4=view["IPAddress"],
        prefix=view["IPPrefixLen"],
        gateway=view["Gateway"],
    )


def differences(golden, ours, path=""):
    if isinstance(golden, dict) and isinstance(ours, dict):
        mismatches = [
            f"{path}.{key} missing" for key in golden if key not in ours and key not in GONE
        ]
        mismatches += [
            f"{path}.{key} added" for key in ours if key not in golden and key not in EXTRA
        ]
        for key in golden:
            if key in ours:
                mismatches += differences(golden[key], ours[key], f"{path}.{key}")
        return mismatches
    if isinstance(golden, list) and isinstance(ours, list) and len(golden) == len(ours):
        return [
            line
            for index, pair in enumerate(zip(golden, ours, strict=True))
            for line in differences(*pair, f"{path}[{index}]")
        ]
    return [] if golden == ours else [f"{path}: {golden!r} is {ours!r}"]


@pytest.mark.parametrize("name", ["created", "running", "exited", "onun", "linker"])
def test_state_config_mounts_and_networks_match_a_real_engine(name):
    golden = load(name)
    container = container_of(golden)
    assert differences(golden["State"], to_plain(make_state_view(container.state))) == []
    assert differences(golden["Config"], to_plain(container.config)) == []
    assert differences(golden["HostConfig"], to_plain(container.host)) == []
    assert differences(golden["Mounts"], to_plain(views.make_mount_views(container.mounts))) == []
    mismatches = differences(golden["NetworkSettings"], to_plain(make_network_settings(container)))
    assert [
        line for line in mismatches if ".Sandbox" not in line
    ] == []  # ids and paths are our own


def test_ps_rows_match_a_real_engine():
    rows = {row["Names"][-1][1:]: row for row in load("ps")}
    inspected = {"cre": "created", "run1": "running", "onun": "onun", "ex": "exited"}
    for name, file in inspected.items():
        container = container_of(load(file))
        names = ["/linker/db", "/run1"] if name == "run1" else [f"/{name}"]
        status = views.format_status(container.state, container.created_ns)
        row = ContainerRow(container, container.image_name, names, status)
        ours = to_plain(summarise_row(row))
        assert ours.pop("Health")["Status"] == "none"  # newer than the recording
        skipped = {".Status", ".NetworkSettings.Networks.un.Aliases"}
        golden = rows[name]
        golden["Mounts"].sort(key=lambda mount: mount["Destination"])
        ours["Mounts"].sort(key=lambda mount: mount["Destination"])
        mismatches = [
            line
            for line in differences(golden, ours)
            # a real engine forgets ids of networks and sources of volumes before the start
            if line.partition(":")[0] not in skipped
            and "NetworkID: ''" not in line
            and not ("Mounts" in line and "Source: ''" in line)
        ]
        assert mismatches == [], name
