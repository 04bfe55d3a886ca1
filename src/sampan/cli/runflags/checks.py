"""Parsers that validate individual flag values before any request is sent.

Each parser takes the raw argument and returns the value to store. An invalid value raises
ValueError with Docker's message, unless the parser's docstring says otherwise.
"""

from __future__ import annotations

import os

from sampan.cli.runflags.addresses import is_address
from sampan.errors import InvalidArgument

ULIMIT_NAMES = (
    *("core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc"),
    *("rss", "rtprio", "rttime", "sigpending", "stack"),
)
_IPC_SYSCTL_NAMES = (
    "msgmax",
    "msgmnb",
    "msgmni",
    "sem",
    "shmall",
    "shmmax",
    "shmmni",
    "shm_rmid_forced",
)
IPC_SYSCTLS = frozenset(f"kernel.{name}" for name in _IPC_SYSCTL_NAMES)
STREAMS = frozenset({"stdin", "stdout", "stderr"})


def parse_attach_stream(text: str) -> str:
    """Return "stdin", "stdout" or "stderr", given in any letter case."""
    if text.lower() not in STREAMS:
        raise ValueError("valid streams are STDIN, STDOUT and STDERR")
    return text.lower()


def parse_env(text: str) -> str:
    """Return NAME=value unchanged. A bare NAME takes its value from the environment, if set."""
    name, equals, _ = text.partition("=")
    if not name:
        raise ValueError(f"invalid environment variable: {text}")
    if equals or name not in os.environ:
        return text
    return f"{name}={os.environ[name]}"


def parse_label(text: str) -> str:
    """Return `NAME[=value]` unchanged. The name must not be empty or contain whitespace."""
    name = text.partition("=")[0].lstrip()
    if not name:
        raise ValueError(f"invalid label '{text}': empty name")
    if " " in name or "\t" in name:
        raise ValueError(f"label '{name}' contains whitespaces")
    return text


def parse_link(text: str) -> str:
    """Validate a `--link` value, `name[:alias]`, and return it without an empty alias."""
    name, _, alias = text.partition(":")
    if not text:
        raise ValueError("empty string specified for links")
    if ":" in alias:
        raise ValueError(f"bad format for links: {text}")
    return f"{name}:{alias}" if alias else name


def parse_extra_host(text: str) -> str:
    """Parse `name:address` or `name=address`, and return it as `name:address`.

    The address is an IP address, whose brackets are removed, or "host-gateway".
    """
    separator = "=" if "=" in text and ":" not in text.partition("=")[0] else ":"
    name, matched_separator, address = text.partition(separator)
    if not matched_separator or not name:
        raise ValueError(f'bad format for add-host: "{text}"')
    if address != "host-gateway":
        bare = address.removeprefix("[").removesuffix("]")
        if not is_address(bare):
            raise ValueError(f'invalid IP address in add-host: "{address}"')
        address = bare
    return f"{name}:{address}"


def parse_ulimit(text: str) -> dict[str, object]:
    """Parse `NAME=SOFT[:HARD]` to `{"Name", "Hard", "Soft"}`.

    HARD defaults to SOFT, and -1 means unlimited. Rejects an unknown name and a soft limit above
    the hard limit.
    """
    name, equals, limits = text.partition("=")
    if not equals:
        raise ValueError(f"invalid ulimit argument: {text}")
    if name not in ULIMIT_NAMES:
        raise ValueError(f"invalid ulimit type: {name}")
    if limits.count(":") > 1:
        raise ValueError(f"too many limit value arguments - {limits}, can only have up to two")
    soft_text, colon, hard_text = limits.partition(":")
    soft = _parse_limit(soft_text)
    hard = _parse_limit(hard_text) if colon else soft
    if hard != -1 and (soft > hard or soft == -1):
        raise ValueError(
            f"ulimit soft limit must be less than or equal to hard limit: {soft} > {hard}"
        )
    return {"Name": name, "Hard": hard, "Soft": soft}


def _parse_limit(text: str) -> int:
    """Parse a decimal integer, which may be negative."""
    digits = text.removeprefix("-")
    if not digits.isdecimal():
        raise ValueError(f'strconv.ParseInt: parsing "{text}": invalid syntax')
    return int(text)


def parse_weight_device(text: str) -> dict[str, object]:
    """Parse `/dev/NAME:WEIGHT` to `{"Path", "Weight"}`. The weight is 0 or from 10 to 1000."""
    path, weight = _split_device(text)
    if not weight.isdecimal() or (int(weight) and not 10 <= int(weight) <= 1000):
        raise ValueError(f"invalid weight for device: {text}")
    return {"Path": path, "Weight": int(weight)}


def _split_device(text: str) -> tuple[str, str]:
    """Split `/dev/NAME:VALUE` into the device's path and the value."""
    path, colon, value = text.partition(":")
    if not colon:
        raise ValueError(f"bad format: {text}")
    if not path.startswith("/dev/"):
        raise ValueError(f"bad format for device path: {text}")
    return path, value


def parse_byte_rate(text: str) -> dict[str, object]:
    """Parse `DEVICE:RATE`, such as "/dev/sda:1mb", to `{"Path", "Rate"}` in bytes per second."""
    from sampan.lib.units import parse_size_bytes

    path, rate = _split_device(text)
    try:
        value = parse_size_bytes(rate)
    except ValueError as error:
        raise ValueError(
            f"invalid rate for device: {text}. The correct format is "
            "<device-path>:<number>[<unit>]. Number must be a positive integer. "
            "Unit is optional and can be kb, mb, or gb"
        ) from error
    return {"Path": path, "Rate": value}


def parse_iops_rate(text: str) -> dict[str, object]:
    """Parse `/dev/NAME:RATE` to `{"Path", "Rate"}`, in I/O operations per second."""
    path, rate = _split_device(text)
    if not rate.isdecimal():
        raise ValueError(
            f"invalid rate for device: {text}. The correct format is <device-path>:<number>. "
            "Number must be a positive integer"
        )
    return {"Path": path, "Rate": int(rate)}


def parse_sysctl(text: str) -> str:
    """Return `NAME=value` unchanged if the sysctl belongs to the IPC or network namespace."""
    name, equals, _ = text.partition("=")
    is_namespaced = name in IPC_SYSCTLS or name.startswith(("net.", "fs.mqueue."))
    if not equals or not is_namespaced:
        raise ValueError(f"sysctl '{text}' is not allowed")
    return text


def parse_device_rule(text: str) -> str:
    """Accept only a line of the devices cgroup, such as "c 1:3 rwm"."""
    fields = text.split()
    numbers = fields[1].split(":") if len(fields) == 3 else []
    is_valid = (
        len(numbers) == 2
        and fields[0] in {"a", "b", "c"}
        and all(part == "*" or part.isdecimal() for part in numbers)
        and set(fields[2]) <= set("rwm")
    )
    if not is_valid:
        raise ValueError(f"invalid device cgroup format '{text}'")
    return text


def parse_health_action(text: str) -> str:
    """Validate a `--health-on-failure` value, and return it."""
    from sampan.wire.extensions.labels import HEALTH_ACTIONS

    if text not in HEALTH_ACTIONS:
        raise ValueError(f"must be one of {', '.join(HEALTH_ACTIONS)}")
    return text


def parse_restart_policy(text: str) -> dict[str, object]:
    """Parse `POLICY[:MAX_RETRIES]`. Raises InvalidArgument; the policy name is not validated."""
    name, colon, count = text.partition(":")
    if colon and not name:
        raise InvalidArgument("invalid restart policy format: no policy provided before colon")
    if ":" in count:
        raise InvalidArgument("invalid restart policy format")
    if count and not count.removeprefix("-").isdecimal():
        raise InvalidArgument(
            "invalid restart policy format: maximum retry count must be an integer"
        )
    return {"Name": name, "MaximumRetryCount": int(count or 0)}


def parse_umask(text: str) -> int:
    """Parse an octal umask from 0 to 777, such as `027` or `0o27`."""
    digits = text.removeprefix("0o")
    if not digits or set(digits) - set("01234567") or int(digits, 8) > 0o777:
        raise ValueError("a umask is an octal number from 0 to 777")
    return int(digits, 8)
