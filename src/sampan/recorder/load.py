"""Measure the containers' load. Blocks.

A poll reads three files of a container's cgroup, and its network counters. One minute's polls
become one sample per subject, with their sums and peaks.
"""

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress

from sampan.engine.containers.record import Container
from sampan.engine.containers.views.stats import read_interface_counters
from sampan.linux.cgroup_stats import read_usage
from sampan.linux.cgroups import CgroupLayout
from sampan.recorder.facts import find_subject


class LoadSampler:
    """Samples have the table's units: hundredths of a percent of a core, KiB, and bytes/s."""

    def __init__(self, layout: CgroupLayout) -> None:
        self._layout = layout
        self._counters: dict[int, tuple[float, ...]] = {}  # from the last poll, by run
        self._polls: dict[str, list[tuple[int, ...]]] = {}

    def poll(self, runs: Iterable[tuple[Container, str]]) -> None:
        """Poll running containers, each with its cgroup.

        A run's first poll is only a baseline. Replicas are summed per subject; the memory limit is
        0 if any has none. Unreadable runs are skipped.
        """
        previous_counters, self._counters = self._counters, {}
        samples: dict[str, list[tuple[float, ...]]] = {}
        for container, cgroup in runs:
            with suppress(OSError, ValueError):  # the container is exiting
                cpu_ns, memory_bytes = read_usage(self._layout, cgroup)
                links = read_interface_counters(container.state.pid).values()
                traffic = sum(link.rx_bytes for link in links), sum(link.tx_bytes for link in links)
                run = hash((container.id, container.state.started_ns))
                now = self._counters[run] = time.monotonic(), cpu_ns / 1e5, *traffic
                if previous := previous_counters.get(run):
                    span_s, *deltas = (max(0, a - b) for a, b in zip(now, previous, strict=True))
                    sizes = memory_bytes / 1024, container.host.Memory / 1024 or float("inf")
                    rates = (sample / span_s for sample in deltas)
                    samples.setdefault(find_subject(container), []).append((*sizes, *rates))
        for subject, replicas in samples.items():
            sums = (sum(column) for column in zip(*replicas, strict=True))
            totals = tuple(0 if total == float("inf") else round(total) for total in sums)
            self._polls.setdefault(subject, []).append(totals)

    def record_limit_reached(self, container: Container) -> None:
        """Add a poll whose memory is the container's limit: the kernel saw that peak.

        The other values repeat the subject's last poll, or are 0.
        """
        limit_kb = container.host.Memory // 1024
        polls = self._polls.setdefault(find_subject(container), [])
        _, sum_of_limits_kb, *rates = polls[-1] if polls else (0, limit_kb, 0, 0, 0)
        polls.append((limit_kb, sum_of_limits_kb, *rates))

    def take_samples(self) -> Mapping[str, tuple[int, ...]]:
        """Return each subject's sample of the polls since the last call, and reset them.

        A sample is (poll count, CPU sum, CPU peak, memory sum, memory peak, last memory limit,
        received sum, sent sum).
        """
        samples = {}
        for subject, polls in self._polls.items():
            memory, limit, cpu, received, sent = zip(*polls, strict=True)
            load = sum(cpu), max(cpu), sum(memory), max(memory), limit[-1]
            samples[subject] = (len(polls), *load, sum(received), sum(sent))
        self._polls = {}
        return samples
