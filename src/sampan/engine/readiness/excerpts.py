"""Collect the evidence for a failure message: a container's last log lines and its diagnosis."""

import re
from contextlib import suppress

from sampan.engine.containers.io.logs import ContainerLogs, LogSelection
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.symptoms import SymptomKind, find_symptom
from sampan.engine.sites.checks import find_probe_address
from sampan.errors import SampanError
from sampan.wire.recorder.records import Diagnosis

MAX_LOG_LINES = 20
_MAX_LINE_LENGTH = 500
_SCANNED_RECORDS = 2000  # more than the probes of the longest wait


class FailureExcerpts(ContainerOperation, kw_only=True):
    """Reads what a failed container has to say, without the access log of the engine's probes."""

    logs: ContainerLogs

    async def read_last_lines(self, container: Container, since_ns: int = 0) -> list[str]:
        """Return the last 20 log lines, cut to 500 characters each; ignore read errors."""
        address = find_probe_address(self.registry.find(container.id) or container).ip
        selection = LogSelection(tail=_SCANNED_RECORDS, since_ns=since_ns)
        lines: list[str] = []
        with suppress(SampanError, OSError):  # its log driver can't be read
            async for batch in self.logs.read_records(container, selection):
                lines += [
                    entry.log.rstrip()[:_MAX_LINE_LENGTH]
                    for entry in batch
                    if not is_probe_line(entry.log, address)
                ]
        return lines[-MAX_LOG_LINES:]

    async def diagnose(self, container: Container) -> Diagnosis | None:
        """Return why a container has failed or has not become ready; None if that is unknown."""
        container = self.registry.find(container.id) or container
        symptom = find_symptom(container.state, SymptomKind.NOT_READY)
        return await self.live.diagnose(container, symptom) if symptom else None

    async def describe(self, container: Container) -> str:
        """Return the end of an error message: the last log lines and the diagnosis."""
        lines = await self.read_last_lines(container)
        return format_log_lines(lines) + format_diagnosis(await self.diagnose(container))


def is_probe_line(line: str, address: str) -> bool:
    """Return whether a line is the access log entry of a probe that came from `address`.

    The common log format has no user agent. Its client is the container itself, or the loopback
    address from X-Forwarded-For.
    """
    client = rf"(::ffff:)?({re.escape(address)}|127\.0\.0\.1)"
    return "sampan-check" in line or bool(re.match(rf'{client} \S+ \S+ \[[^]]*\] "GET ', line))


def format_log_lines(lines: list[str]) -> str:
    """Return "; its last log lines:" followed by the indented lines, or "" without lines."""
    return "\n  ".join(["; its last log lines:", *lines]) if lines else ""


def format_diagnosis(diagnosis: Diagnosis | None) -> str:
    """Return the diagnosis text after a newline, or ""."""
    return f"\n{diagnosis.text}" if diagnosis else ""
