from types import SimpleNamespace

import pytest

from sampan.engine.containers.record import RunState
from sampan.engine.containers.update_policy import choose_timeout_s, explain_stop_first, read_policy
from sampan.wire.containers import ContainerConfig, DeviceMapping, HealthConfig, HostSettings
from unit.engine.containers.samples import container

S = 1_000_000_000


@pytest.mark.parametrize(
    ("timeout", "check", "expected_s"),
    [
        (None, None, 60),
        (None, {}, 90),
        (None, {"StartPeriod": 600 * S, "Interval": 10 * S, "Retries": 5}, 650),
        (None, {"Test": ["NONE"], "StartPeriod": 600 * S}, 60),
        ("5s", {}, 5),
        ("5s", {"StartPeriod": 20 * S, "Interval": 2 * S}, 26),
        ("1h", {"StartPeriod": 20 * S}, 3600),
    ],
)
def test_a_container_gets_at_least_its_health_checks_time(timeout, check, expected_s):
    policy = read_policy({"org.sampan.update.timeout": timeout} if timeout else {})
    health = None if check is None else HealthConfig(**{"Test": ["CMD", "true"]} | check)
    container = SimpleNamespace(config=ContainerConfig(Healthcheck=health))
    assert choose_timeout_s(policy, container) == expected_s


@pytest.mark.parametrize(
    ("settings", "host", "has_common_data", "why"),
    [
        ({}, {}, False, ""),
        ({}, {}, True, "it has a writable volume"),
        ({"share-volumes": "true"}, {}, True, ""),
        ({"order": "stop-first"}, {}, False, "its update settings require it"),
        ({}, {"NetworkMode": "host"}, False, "it uses the host's network"),
        ({}, {"NetworkMode": "container:vpn"}, False, "it uses another container's network"),
    ],
)
def test_a_stop_first_update_reports_its_reason(settings, host, has_common_data, why):
    old = container(state=RunState(pid=7, started_ns=1))
    new = container(host=HostSettings(**host))
    policy = read_policy({f"org.sampan.update.{key}": text for key, text in settings.items()})
    assert explain_stop_first(old, new, policy, [], has_shared_data=has_common_data) == why


@pytest.mark.parametrize(
    ("path", "why"),
    [
        ("/dev/ttyUSB0", "it has a device"),
        ("/dev/bus/usb", "it has a device"),
        ("/dev/dri", ""),
        ("/dev/dri/renderD128", ""),
        ("/dev/net/tun", ""),
    ],
)
def test_two_versions_share_only_shareable_devices(path, why):
    host = HostSettings(Devices=[DeviceMapping(PathOnHost=path)])
    old = container(state=RunState(pid=7, started_ns=1), host=host)
    new = container(host=host)
    assert explain_stop_first(old, new, read_policy({}), [], has_shared_data=False) == why
