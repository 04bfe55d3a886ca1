"""The report of what a conversion couldn't express, and the text of the output.

    dropped   the manifests don't have it: the application may behave differently
    changed   they have it in another form, or somebody must do something first

Each entry names the service (empty: the project), the key as written in the Compose file, and the
reason. `add_unhandled` reports every service key that no converter has handled, so that nothing is
lost silently, future keys included.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from sampan.compose.model.encode import to_json, to_yaml
from sampan.compose.model.model import ComposeService, Project
from sampan.lib.records import LightRecord, list_field_defaults

DROPPED = "dropped"
CHANGED = "changed"
FileReader = Callable[[str], bytes | None]  # returns a file's content, or None if unavailable

# Keys that configure the tooling, not the running containers.
NON_RUNTIME_KEYS = frozenset(
    ("name", "extensions", "profiles", "attach", "develop", "label_file", "env_file", "scale")
)


class ReportEntry(LightRecord, frozen=True):
    service: str
    key: str
    kind: str
    reason: str


class ConversionSource(LightRecord, frozen=True, kw_only=True):
    """A project to convert; `from_env_files` has, by service, variables set only in env files."""

    project: Project
    from_env_files: Mapping[str, Mapping[str, str]] = {}
    read: FileReader


class ConversionReport:
    """Entries in the order in which they were found, each once."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, str, str], ReportEntry] = {}

    def add_dropped(self, service: str, key: str, reason: str) -> None:
        """Record that a key of the Compose file is omitted from the manifests."""
        self._add(ReportEntry(service, key, DROPPED, reason))

    def add_changed(self, service: str, key: str, reason: str) -> None:
        """Record that the manifests have a key in another form."""
        self._add(ReportEntry(service, key, CHANGED, reason))

    def _add(self, entry: ReportEntry) -> None:
        """Record the entry, unless one with the same service, key and reason exists."""
        self._entries.setdefault((entry.service, entry.key, entry.reason), entry)

    @property
    def entries(self) -> list[ReportEntry]:
        return list(self._entries.values())

    @property
    def is_lossy(self) -> bool:
        """Return whether any setting was dropped."""
        return any(entry.kind == DROPPED for entry in self._entries.values())

    def format_lines(self) -> list[str]:
        """Return "KIND: SERVICE: KEY: REASON" for each entry, with "(project)" for no service.

        Unprintable characters become spaces.
        """
        texts = (
            f"{entry.kind}: {entry.service or '(project)'}: {entry.key}: {entry.reason}"
            for entry in self.entries
        )
        return ["".join(char if char.isprintable() else " " for char in text) for text in texts]

    def to_dicts(self) -> list[dict[str, str]]:
        """Return the entries as dicts of `service`, `key`, `kind` and `reason`."""
        return [
            {"service": entry.service, "key": entry.key, "kind": entry.kind, "reason": entry.reason}
            for entry in self.entries
        ]

    def add_unhandled(
        self,
        service: ComposeService,
        handled: Iterable[str],
        reasons: Mapping[str, str],
        default_reason: str,
    ) -> None:
        """Report as dropped each key the service sets, except `handled` and NON_RUNTIME_KEYS."""
        ignored = NON_RUNTIME_KEYS | set(handled)
        for key, default in list_field_defaults(ComposeService):
            if key not in ignored and getattr(service, key) != default:
                self.add_dropped(service.name, key, reasons.get(key, default_reason))

    def add_dropped_fields(
        self, service: str, key: str, record: LightRecord | None, reasons: Mapping[str, str]
    ) -> None:
        """Report as dropped the fields of `record` that are set and named in `reasons`."""
        for name, reason in reasons.items():
            if record is not None and getattr(record, name) != record.__defaults__[name]:
                self.add_dropped(service, f"{key}.{name}", reason)


def drop_empty(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return the mapping without None and empty values; 0 and False are retained."""
    return {
        key: value
        for key, value in tree.items()
        if value is not None and not (isinstance(value, str | list | dict) and not value)
    }


def format_comments(report: ConversionReport) -> str:
    """Format the report's lines as `#` comments."""
    return "".join(f"# {line}\n" for line in report.format_lines())


def format_documents(manifests: list[dict[str, Any]], report: ConversionReport) -> str:
    """Return all manifests as one YAML stream, with the report as comments above."""
    return format_comments(report) + "---\n".join(to_yaml(manifest) for manifest in manifests)


def format_files(manifests: list[dict[str, Any]]) -> dict[str, str]:
    """Return each manifest's YAML under a file name such as `web-deployment.yaml`."""
    return {
        f"{manifest['metadata']['name']}-{manifest['kind'].lower()}.yaml": to_yaml(manifest)
        for manifest in manifests
    }


def format_task_definition(definition: dict[str, Any]) -> str:
    return to_json(definition) + "\n"
