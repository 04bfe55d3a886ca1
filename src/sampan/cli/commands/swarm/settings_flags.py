"""The swarm's settings as flags of `swarm init` and `swarm update`."""

from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flag, Flags

_INVALID_FIELD_MESSAGE = "invalid field '{}' must be a key=value pair"


def parse_external_ca(text: str) -> dict[str, Any]:
    """Parse `protocol=cfssl,url=https://..,cacert=FILE` and further options.

    Returns `Protocol`, `URL`, `CACert` (the file's text) and `Options` (all other keys). Raises
    ValueError for a malformed field, an unreadable file, a protocol other than cfssl, or a missing
    protocol or URL.
    """
    from pathlib import Path

    from sampan.lib.text.csvfields import split_fields

    ca: dict[str, Any] = {"Protocol": "", "URL": "", "Options": {}, "CACert": ""}
    for field in split_fields(text):
        key, equals, value = field.partition("=")
        if not equals:
            raise ValueError(_INVALID_FIELD_MESSAGE.format(field))
        if key.lower() == "protocol":
            if value.lower() != "cfssl":
                raise ValueError(f"unrecognized external CA protocol {value}")
            ca["Protocol"] = value.lower()
        elif key.lower() == "url":
            ca["URL"] = value
        elif key.lower() == "cacert":
            try:
                ca["CACert"] = Path(value).read_text(encoding="ascii")
            except OSError as error:
                raise ValueError(f"unable to read CA cert for external CA: {error}") from error
        else:
            ca["Options"][key] = value
    if not ca["Protocol"]:
        raise ValueError("the external-ca option needs a protocol= parameter")
    if not ca["URL"]:
        raise ValueError("the external-ca option needs a url= parameter")
    return ca


SETTINGS_FLAGS = (
    Flag(
        "--cert-expiry duration", "Validity period for node certificates", shown_default="2160h0m0s"
    ),
    Flag("--dispatcher-heartbeat duration", "Dispatcher heartbeat period", shown_default="5s"),
    Flag(
        "--external-ca external-ca",
        "Specifications of one or more certificate signing endpoints",
        check=parse_external_ca,
    ),
    Flag("--max-snapshots uint", "Number of additional snapshots to retain"),
    Flag("--snapshot-interval uint", "Number of entries between snapshots", shown_default="10000"),
    Flag("--task-history-limit int", "Task history retention limit", shown_default="5"),
)


_SPEC_FIELD_BY_FLAG = {
    "task-history-limit": ("Orchestration", "TaskHistoryRetentionLimit"),
    "dispatcher-heartbeat": ("Dispatcher", "HeartbeatPeriod"),
    "cert-expiry": ("CAConfig", "NodeCertExpiry"),
    "external-ca": ("CAConfig", "ExternalCAs"),
    "max-snapshots": ("Raft", "KeepOldSnapshots"),
    "snapshot-interval": ("Raft", "SnapshotInterval"),
    "autolock": ("EncryptionConfig", "AutoLockManagers"),
}


def apply_settings(spec: dict[str, Any], flags: Flags) -> None:
    """Write the values of the flags that were given into a swarm's spec."""
    for name, (section, key) in _SPEC_FIELD_BY_FLAG.items():
        if flags.is_set(name):
            spec[section][key] = flags.value(name)
