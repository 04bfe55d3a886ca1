"""Prometheus' metrics of the engine, at `http://METRICS-ADDR/metrics`.

Names and labels match dockerd's where it has the same metric (`engine_daemon_...`, `builder_...`),
so existing dashboards keep working; `sampan_api_requests_seconds` is ours. Counters reset when the
daemon starts.
"""

import asyncio
import platform
import socket
from collections.abc import Callable, Iterable

from aiohttp import web
from msgspec import Struct
from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
    generate_latest,
)
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.process_collector import ProcessCollector

from sampan.wire.system import Info

CONTAINER_ACTIONS = {  # the `action` label, by route
    ("GET", "/containers/{id}/changes"): "changes",
    ("POST", "/commit"): "commit",
    ("POST", "/containers/create"): "create",
    ("DELETE", "/containers/{id:.*}"): "delete",
    ("POST", "/containers/{id}/start"): "start",
}
NETWORK_ACTIONS = {
    ("POST", "/networks/{id}/connect"): "connect",
    ("POST", "/networks/{id}/disconnect"): "release",
}
BUILD_ROUTES = frozenset({("POST", "/build")})


class EngineCounters(Struct, frozen=True):
    """The counters that other parts of the engine keep."""

    events: int = 0
    subscribers: int = 0
    probes: int = 0
    failed_probes: int = 0


class EngineMetrics:
    """Prometheus' view of the engine: requests are observed, the rest is read at each scrape."""

    def __init__(self, *, info: Callable[[], Info], counts: Callable[[], EngineCounters]) -> None:
        self._info = info
        self._counts = counts
        disable_created_metrics()  # type: ignore[no-untyped-call]  # they add a series per metric
        self._registry = CollectorRegistry()
        ProcessCollector(registry=self._registry)
        self._registry.register(self)
        self._actions = self._make_histogram(
            "engine_daemon_container_actions_seconds",
            "The number of seconds it takes to process each container action",
            CONTAINER_ACTIONS.values(),
        )
        self._network_actions = self._make_histogram(
            "engine_daemon_network_actions_seconds",
            "The number of seconds it takes to process each network action",
            NETWORK_ACTIONS.values(),
        )
        self._requests = Histogram(
            "sampan_api_requests_seconds",
            "The number of seconds that answers of the API take",
            ("method", "route", "status"),
            registry=self._registry,
        )
        self._builds = Counter(
            "builder_builds_triggered", "Number of triggered image builds", registry=self._registry
        )
        self._register_info_gauge(info())

    def _make_histogram(self, name: str, description: str, actions: Iterable[str]) -> Histogram:
        """Register a histogram with an `action` label, and export each action from the start."""
        histogram = Histogram(name, description, ("action",), registry=self._registry)
        for action in actions:
            histogram.labels(action)  # exported before the first use, as in dockerd
        return histogram

    def _register_info_gauge(self, info: Info) -> None:
        """Register the gauge whose labels describe the engine and its operating system."""
        labels = {
            "architecture": info.Architecture,
            "daemon_id": info.ID,
            "graphdriver": info.Driver,
            "kernel": info.KernelVersion,
            "os": info.OperatingSystem,
            "os_type": info.OSType,
            "os_version": info.OSVersion,
            "version": info.ServerVersion,
            "python": platform.python_version(),
        }
        description = "The information related to the engine and the OS it is running on"
        gauge = Gauge(
            "engine_daemon_engine_info", description, tuple(labels), registry=self._registry
        )
        gauge.labels(**labels).set(1)

    def observe(self, method: str, route: str, status: int, seconds: float) -> None:
        """Record a completed request's duration; `route` is its template.

        Container and network actions also go into their own histograms, and builds are counted.
        """
        key = method, route
        if key in CONTAINER_ACTIONS:
            self._actions.labels(CONTAINER_ACTIONS[key]).observe(seconds)
        elif key in NETWORK_ACTIONS:
            self._network_actions.labels(NETWORK_ACTIONS[key]).observe(seconds)
        elif key in BUILD_ROUTES:
            self._builds.inc()
        self._requests.labels(method, route, str(status)).observe(seconds)

    def collect(self) -> Iterable[Metric]:
        """Yield the current values of the gauges and counters. The registry calls this."""
        info = self._info()
        counts = self._counts()
        states = GaugeMetricFamily(
            "engine_daemon_container_states_containers",
            "The count of containers in various states",
            labels=["state"],
        )
        states.add_metric(["paused"], info.ContainersPaused)
        states.add_metric(["running"], info.ContainersRunning)
        states.add_metric(["stopped"], info.ContainersStopped)
        yield states
        for name, description, value in (
            ("engine_cpus_cpus", "The number of cpus that the host system has", info.NCPU),
            ("engine_memory_bytes", "The number of bytes of memory of the host", info.MemTotal),
            ("events_subscribers_total", "The number of subscribers to events", counts.subscribers),
        ):
            yield GaugeMetricFamily(f"engine_daemon_{name}", description, value)
        for name, description, value in (
            ("events", "The number of events logged", counts.events),
            ("health_checks", "The total number of health checks", counts.probes),
            ("health_checks_failed", "The number of failed health checks", counts.failed_probes),
        ):
            yield CounterMetricFamily(f"engine_daemon_{name}", description, value)

    def render(self) -> bytes:
        return generate_latest(self._registry)


class MetricsServer:
    def __init__(self, metrics: EngineMetrics) -> None:
        self._metrics = metrics
        self._server = web.Server(self._handle)
        self._listener: asyncio.Server | None = None

    async def listen(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        self._listener = await loop.create_server(self._server, sock=listener)

    async def close(self) -> None:
        """Stop accepting, and give running requests a second to finish."""
        if self._listener is not None:
            self._listener.close()
        await self._server.shutdown(1.0)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Serve /metrics in Prometheus' text format, and 404 for any other path."""
        if request.path != "/metrics":
            return web.Response(status=404, text="404 page not found\n")
        headers = {"Content-Type": "text/plain; version=0.0.4; charset=utf-8"}
        return web.Response(body=self._metrics.render(), headers=headers)
