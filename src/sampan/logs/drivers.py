"""Log drivers by name, and validation of their options with dockerd's messages.

The monitor writes both `json-file` and `local` in the json-file format. They differ in default
retention: three files of 10 MB, or five of 20 MiB, compressed. As in dockerd, an explicit
`max-size` for json-file means one file unless `max-file` is set; -1 means unlimited.

The log sender delivers the lines of remote drivers. For `docker logs`, they are also written to a
cache like the `local` log, with its own options. `journald` logs are read back from the journal
instead. `none` stores nothing. Plugins are rejected.
"""

import re
from collections.abc import Mapping

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS
from sampan.logs import tags
from sampan.logs.remotes import ATTRIBUTE_OPTIONS, REMOTE_DRIVERS

_ROTATION_OPTIONS = frozenset({"max-size", "max-file", "compress"})
_CACHE_PREFIX = "cache-"
_COMMON_OPTIONS = frozenset(
    {"mode", "max-buffer-size", "cache-disabled"}
    | {f"{_CACHE_PREFIX}{name}" for name in _ROTATION_OPTIONS | ATTRIBUTE_OPTIONS}
)
DRIVERS: dict[str, frozenset[str]] = {  # name -> options
    **{name: remote.options for name, remote in REMOTE_DRIVERS.items()},
    "json-file": ATTRIBUTE_OPTIONS | _ROTATION_OPTIONS,
    "local": ATTRIBUTE_OPTIONS | _ROTATION_OPTIONS,
    "none": frozenset(),
}
DEFAULT_DRIVER = "json-file"
DEFAULT_BUFFER_BYTES = 100 << 20  # a remote driver's on-disk queue
_UNLIMITED = "-1"
_SIZE_PATTERN = re.compile(r"(\d+(?:\.\d+)?) ?([kmgtp]?)(?:i?b)?")


class RotationSettings(Struct, frozen=True, kw_only=True):
    max_size_bytes: int | None = None  # None: no limit
    max_files: int = 1
    compress: bool = False


_DEFAULT_ROTATION = {
    "json-file": RotationSettings(max_size_bytes=10_000_000, max_files=3, compress=True),
    "local": RotationSettings(max_size_bytes=20 << 20, max_files=5, compress=True),
}


class Buffering(Struct, frozen=True):
    """The size of a remote driver's queue; if `is_non_blocking`, a full queue drops lines."""

    size_bytes: int
    is_non_blocking: bool


class UnknownDriver(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"logger: no log driver named '{name}' is registered")


def has_log_file(driver: str, options: Mapping[str, str] | None = None) -> bool:
    """Return whether the driver keeps a file that `docker logs` can read: the log, or a cache.

    Remote drivers have a cache, except journald and those with `cache-disabled`.
    """
    if driver in _DEFAULT_ROTATION:
        return True
    cached = driver in REMOTE_DRIVERS and driver != "journald"
    return cached and not BOOLEANS.get((options or {}).get("cache-disabled", ""), False)


def is_log_path_exposed(driver: str) -> bool:
    """Return whether `inspect` shows the log file's path; the path of a cache is hidden."""
    return driver in _DEFAULT_ROTATION


def check_defaults(driver: str, options: Mapping[str, str]) -> None:
    """Check the daemon's default options, which containers may complete.

    Raises UnknownDriver, or InvalidArgument for an unknown option or an invalid value. A remote
    driver's own checks run only if there are options.
    """
    if driver not in DRIVERS:
        raise UnknownDriver(driver)
    for name in sorted(options):
        if name not in DRIVERS[driver] | _COMMON_OPTIONS:
            raise InvalidArgument(f"unknown log opt '{name}' for {driver} log driver")
    parse_buffering(options)
    if (text := options.get("cache-disabled")) and text not in BOOLEANS:
        raise InvalidArgument(f"invalid value for option cache-disabled: {text}")
    for name in ("labels-regex", "env-regex"):
        tags.compile_pattern(options.get(name, ""))
    tags.render(options.get("tag", ""), tags.SAMPLE_CONTEXT)
    if driver in REMOTE_DRIVERS and options:
        REMOTE_DRIVERS[driver].check(options)
    if driver != "none":
        parse_rotation(driver, options)


def check_log_options(driver: str, options: Mapping[str, str]) -> None:
    """Check a container's complete log options. Raises InvalidArgument."""
    check_defaults(driver, options)
    if driver in REMOTE_DRIVERS:
        REMOTE_DRIVERS[driver].check(options)
        REMOTE_DRIVERS[driver].check_complete(options)


def parse_buffering(options: Mapping[str, str]) -> Buffering:
    """Parse the options `mode` and `max-buffer-size`; the default is a blocking 100 MiB queue.

    Raises InvalidArgument, also for a size without `mode=non-blocking`.
    """
    mode = options.get("mode", "")
    if mode not in {"", "blocking", "non-blocking"}:
        raise InvalidArgument(f"logger: logging mode not supported: {mode}")
    drops = mode == "non-blocking"
    if "max-buffer-size" not in options:
        return Buffering(DEFAULT_BUFFER_BYTES, drops)
    if not drops:
        raise InvalidArgument(
            "logger: max-buffer-size option is only supported with 'mode=non-blocking'"
        )
    return Buffering(_parse_size("max-buffer-size", options["max-buffer-size"], unit=1024), drops)


def parse_rotation(driver: str, options: Mapping[str, str]) -> RotationSettings:
    """Return how the driver's file, log or cache, is rotated.

    A cache uses the `cache-` options with the defaults of `local`. Compression is the default where
    it is possible: with a size limit and several files. Raises InvalidArgument for an invalid
    value, or if json-file is asked for impossible compression.
    """
    if driver not in _DEFAULT_ROTATION:
        cache_options = {
            name.removeprefix(_CACHE_PREFIX): v
            for name, v in options.items()
            if name.startswith(_CACHE_PREFIX)
        }
        return parse_rotation("local", cache_options)
    default = _DEFAULT_ROTATION[driver]
    size = default.max_size_bytes
    files = default.max_files
    if "max-size" in options:
        unlimited = options["max-size"] == _UNLIMITED
        size = None if unlimited else _parse_size("max-size", options["max-size"], unit=1000)
        files = 1 if driver == DEFAULT_DRIVER else files
    if "max-file" in options:
        files = _parse_max_file(options["max-file"])
    can_compress = size is not None and files > 1
    if "compress" not in options:
        return RotationSettings(max_size_bytes=size, max_files=files, compress=can_compress)
    compress = _parse_compress_flag(options["compress"])
    if compress and not can_compress and driver == DEFAULT_DRIVER:
        raise InvalidArgument(
            "compress cannot be true when max-file is less than 2 or max-size is not set"
        )
    return RotationSettings(
        max_size_bytes=size, max_files=files, compress=compress and can_compress
    )


def _parse_size(name: str, text: str, *, unit: int) -> int:
    """Parse the option `name` as a size like `10m`; `unit` is 1000 or 1024.

    Raises InvalidArgument if it is malformed or not positive.
    """
    match = _SIZE_PATTERN.fullmatch(text.strip().lower())
    if match is None:
        raise InvalidArgument(f"invalid size: '{text}'")
    size = int(float(match[1]) * unit ** " kmgtp".index(match[2] or " "))
    if size <= 0:
        raise InvalidArgument(f"{name} must be a positive number")
    return size


def _parse_max_file(text: str) -> int:
    """Parse `max-file`. Raises InvalidArgument unless it is an integer of at least 1."""
    try:
        count = int(text)
    except ValueError as error:
        raise InvalidArgument(f"invalid value for max-file: {text}") from error
    if count < 1:
        raise InvalidArgument("max-file cannot be less than 1")
    return count


def _parse_compress_flag(text: str) -> bool:
    """Parse true, t, 1, false, f or 0, in any case. Raises InvalidArgument for other text."""
    if text.lower() in {"true", "1", "t"}:
        return True
    if text.lower() in {"false", "0", "f"}:
        return False
    raise InvalidArgument(f"invalid value for compress: {text}")
