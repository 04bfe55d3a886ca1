"""The hub's storage and age settings, saved so that `sampan hub gc` uses the same values."""

import logging
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.errors import DataLoss
from sampan.hub.config import HubConfig
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields

log = logging.getLogger(__name__)

_SETTINGS_FILE = "gc.json"
_SETTING_NAMES = (
    "storage",
    "s3_endpoint",
    "s3_region",
    "lease_s",
    "untagged_age_s",
    "upload_age_s",
)


def store_gc_settings(config: HubConfig) -> None:
    """Write the settings to gc.json if changed. On failure, log a warning and truncate the file."""
    path = config.root / _SETTINGS_FILE
    settings = msgspec.json.encode({name: getattr(config, name) for name in _SETTING_NAMES})
    try:
        if not path.exists() or path.read_bytes() != settings:
            write_atomic(path, settings)
    except OSError as error:  # a hub on a full disk must start, so that images can be removed
        log.warning(fields("hub.gc_settings_not_stored", why=error))
        with suppress(OSError):
            path.write_bytes(b"")  # needs no disk space, and makes `hub gc` refuse to run


def read_gc_settings(root: Path) -> dict[str, str | int]:
    """Return the settings of the hub's last start, or {} if an older release ran it.

    Raises DataLoss if the file is corrupt.
    """
    try:
        return msgspec.json.decode((root / _SETTINGS_FILE).read_bytes(), type=dict[str, str | int])
    except FileNotFoundError:
        return {}
    except msgspec.DecodeError as error:
        hint = "make sure that the disk has free space, then restart the hub to rewrite the file"
        raise DataLoss(f"{root / _SETTINGS_FILE} is damaged: {error}", hint=hint) from error
