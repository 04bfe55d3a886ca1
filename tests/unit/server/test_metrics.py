from sampan.server.metrics import (
    BUILD_ROUTES,
    CONTAINER_ACTIONS,
    NETWORK_ACTIONS,
    EngineCounters,
    EngineMetrics,
)
from sampan.wire.system import Info, PluginsInfo
from unit.server.routers.test_unsupported import built


def test_metrics_have_dockerd_names_and_the_observed_values():
    info = Info(
        ID="x", Driver="overlay2", CgroupVersion="2", ServerVersion="28", Containers=3, Images=1,
        ContainersRunning=2, ContainersStopped=1, NCPU=4, MemTotal=1024,
        Plugins=PluginsInfo(Volume=[], Network=[], Log=[]),
    )  # fmt: skip
    metrics = EngineMetrics(
        info=lambda: info, counts=lambda: EngineCounters(events=7, probes=3, failed_probes=1)
    )
    metrics.observe("POST", "/containers/{id}/start", 204, 0.25)
    metrics.observe("POST", "/build", 200, 1.0)
    lines = metrics.render().decode().splitlines()
    assert 'engine_daemon_container_states_containers{state="running"} 2.0' in lines
    assert 'engine_daemon_container_actions_seconds_sum{action="start"} 0.25' in lines
    assert 'engine_daemon_container_actions_seconds_count{action="create"} 0.0' in lines
    assert "engine_daemon_events_total 7.0" in lines
    assert "engine_daemon_health_checks_failed_total 1.0" in lines
    assert "builder_builds_triggered_total 1.0" in lines
    assert "engine_daemon_engine_cpus_cpus 4.0" in lines
    assert any(line.startswith("process_resident_memory_bytes ") for line in lines)


def test_instrumented_routes_exist():
    routes = {(route.method, route.template) for route in built()}
    assert {*CONTAINER_ACTIONS, *NETWORK_ACTIONS, *BUILD_ROUTES} <= routes
