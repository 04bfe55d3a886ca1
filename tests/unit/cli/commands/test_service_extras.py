"""What services have beyond Docker's."""

import pytest


def test_sampan_specific_flags_become_labels(create, update):
    made = create("--schedule @daily --schedule-timezone Europe/Berlin")
    assert made["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    assert made["Labels"] == {
        "org.sampan.schedule": "@daily",
        "org.sampan.schedule.timezone": "Europe/Berlin",
    }
    other = {"org.sampan.rebalance": "1m"}
    assert update("--schedule ''", Labels=made["Labels"] | other)["Labels"] == other


def test_ports_that_preserve_client_addresses(create, update):
    made = create("-p published=8080,target=80,source=keep -p 53:53/udp")
    assert made["Labels"] == {"org.sampan.keep-source": "80/tcp"}
    assert all("Source" not in port for port in made["EndpointSpec"]["Ports"])
    held = {name: made[name] for name in ("Labels", "EndpointSpec")}
    assert update("--publish-rm 80", **held)["Labels"] == {}


def test_ports_that_send_client_addresses_by_proxy_protocol(create):
    made = create("-p published=8080,target=80,proxy-protocol=v2 -p target=25,proxy-protocol=v1")
    labels = {f"org.sampan.proxy-protocol.v{n}": port for n, port in ((1, "25/tcp"), (2, "80/tcp"))}
    assert made["Labels"] == labels
    assert all("Note" not in port for port in made["EndpointSpec"]["Ports"])


@pytest.mark.parametrize(
    ("port", "why"),
    [
        ("target=80,mode=host,source=keep", "mode=host already preserves"),
        ("target=80,proxy-protocol=v3", "must be 'v1' or 'v2'"),
        ("target=80,proxy-protocol=v2,source=keep", "mutually exclusive"),
        ("target=53,protocol=udp,proxy-protocol=v2", "mode=ingress and tcp"),
    ],
)
def test_ports_that_cannot_preserve_client_addresses(sampan, registry, port, why):
    assert why in sampan("service", "create", "-p", port, "nginx").err


def test_removing_the_last_autoscaling_target_removes_all_scaling_labels(create, update):
    labels = create("--replicas-max 9 --scale-cpu 70% --scale-requests 50")["Labels"]
    assert labels["org.sampan.scale.requests"] == "50"
    assert len(update("--scale-cpu ''", Labels=labels)["Labels"]) == 2
    assert update("--scale-cpu '' --scale-requests ''", Labels=labels)["Labels"] == {}
