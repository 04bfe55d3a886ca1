import pytest

from sampan.daemon.tasks.readiness import derive_task_requirements, read_task_policy
from sampan.swarm.model import ServiceEndpoint, TaskBaseline
from sampan.wire.extensions.service_domains import list_service_routes
from sampan.wire.services import PortConfig
from simulation.objects import task

SITE = {"org.sampan.domain": "shop.test:8000"}
ATOMIC = {"org.sampan.atomic": "true"}


@pytest.mark.parametrize(
    ("baseline", "check", "paths"),
    [
        (None, "/up", []),
        (TaskBaseline(), "", []),
        (TaskBaseline(), "/up", ["/up"]),
        (TaskBaseline(sites=("shop.test",)), "", ["/"]),
        (TaskBaseline(sites=None), "", ["/"]),
        (TaskBaseline(sites=None), "false", []),
    ],
)
def test_only_an_update_is_probed(baseline, check, paths):
    labels = {**SITE, "org.sampan.domain.check": check}
    web = task(service_labels=labels, baseline=baseline)
    requirements = derive_task_requirements(web, list_service_routes(labels))
    assert requirements.domain_ports == {8000: "shop.test"}
    assert [route.check_path or route.root_path for route in requirements.probes] == paths


def test_the_published_ports_that_the_previous_version_served_are_required():
    endpoint = ServiceEndpoint(ports=(PortConfig(TargetPort=80), PortConfig(TargetPort=443)))
    web = task(service_labels=ATOMIC, endpoint=endpoint, baseline=TaskBaseline(ports=(80, 9000)))
    assert derive_task_requirements(web, []).ports == {80}


@pytest.mark.parametrize(
    ("labels", "baseline", "monitor_s"),
    [
        (SITE, None, 0),
        (ATOMIC, None, 5),
        (ATOMIC, TaskBaseline(), 0),
        (SITE, TaskBaseline(is_start_first=True), 5),
    ],
)
def test_the_monitor_period_does_not_prolong_an_outage(labels, baseline, monitor_s):
    assert read_task_policy(task(service_labels=labels, baseline=baseline)).monitor_s == monitor_s


def test_an_invalid_setting_has_its_default():
    labels = {"org.sampan.update.drain": "soon", "org.sampan.update.timeout": "2 min"}
    policy = read_task_policy(task(service_labels=labels))
    assert (policy.drain_s, policy.timeout_s) == (30, 120)
