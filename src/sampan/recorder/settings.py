"""The daemon's setting `recorder`."""

from collections.abc import Mapping

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.units import parse_size_bytes
from sampan.wire.extensions.label_values import normalize_duration

_DEFAULTS = {"keep": "30d", "max": "50m", "calm": "5m"}


class RecorderSettings(Struct, frozen=True):
    """The recorder's limits. `keep_s` is the retention period; 0 disables the history.

    A problem resolves after `cooldown_s` (the key `calm`) without a failure; other delays derive
    from that.
    """

    keep_s: float
    max_bytes: int
    cooldown_s: float

    @property
    def poll_interval_s(self) -> float:
        """The polling interval for load, disks and problems: `cooldown_s / 8`, at most 15 s."""
        return min(15.0, self.cooldown_s / 8)

    @property
    def failure_threshold_s(self) -> float:
        """The time after which a failing site or low memory is a problem: 40% of the cooldown."""
        return self.cooldown_s * 2 / 5

    @property
    def alert_delay_s(self) -> float:
        """The delay before an alert, to reveal a crash loop: `cooldown_s / 2`, at most 5 s."""
        return min(5.0, self.cooldown_s / 2)


def parse_recorder_settings(setting: Mapping[str, str]) -> RecorderSettings:
    """Parse the setting, whose defaults are keep=30d, max=50m and calm=5m.

    Raises InvalidArgument for an unknown key, a malformed value, `max` under 10m or `calm` under 1
    s.
    """
    values = {**_DEFAULTS, **setting}
    try:
        keep_s, cooldown_s = (
            parse_duration_ns(normalize_duration(values[key])) / 1e9 for key in ("keep", "calm")
        )
        settings = RecorderSettings(keep_s, parse_size_bytes(values["max"]), cooldown_s)
    except ValueError:
        settings = None
    if (
        not settings
        or len(values) > len(_DEFAULTS)
        or settings.max_bytes < 10 << 20
        or settings.cooldown_s < 1
    ):
        raise InvalidArgument(
            f"invalid recorder setting {', '.join(map('='.join, setting.items()))}",
            hint="the settings are keep (30d; 0 keeps no history), max (50m; at least 10m) "
            "and calm (5m)",
        )
    return settings
