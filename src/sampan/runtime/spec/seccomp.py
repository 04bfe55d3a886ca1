"""Convert Docker seccomp profiles to OCI profiles, and compile them to BPF.

A profile in Docker's format (the built-in one, or a file given by `--security-opt seccomp=`) has
conditions on capabilities, architecture and kernel; OCI's has none. `resolve_profile` is pure.
`SeccompPrograms` compiles and caches resolved profiles, and passes them to crun, which would
otherwise spend about 15 ms compiling; other runtimes compile for themselves.
"""

import base64
import json
import logging
from collections.abc import Collection, Mapping
from functools import cache, lru_cache
from importlib import resources
from pathlib import Path
from typing import Annotated, Any

import msgspec

from sampan.errors import InvalidArgument, SampanError
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.linux.seccomp import compile_filter

CRUN_ANNOTATION = "run.oci.seccomp_bpf_data"  # crun(1): ignore the profile, load this program
_ARCHITECTURES = {  # machine of uname: Docker's name, libseccomp's name
    "x86_64": ("amd64", "SCMP_ARCH_X86_64"),
    "aarch64": ("arm64", "SCMP_ARCH_AARCH64"),
    "riscv64": ("riscv64", "SCMP_ARCH_RISCV64"),
    "s390x": ("s390x", "SCMP_ARCH_S390X"),
    "ppc64le": ("ppc64le", "SCMP_ARCH_PPC64LE"),
}

MAX_CACHED_PROFILES = 16  # clients may send a new one with each container
_COPIED_FIELDS = ("defaultErrnoRet", "flags", "listenerPath", "listenerMetadata")

log = logging.getLogger(__name__)


@cache
def load_default_profile() -> Mapping[str, Any]:
    """Return Docker's built-in profile, in Docker's format."""
    text = resources.files("sampan.runtime").joinpath("data/seccomp-default.json").read_bytes()
    profile: dict[str, Any] = json.loads(text)
    return profile


class _Condition(msgspec.Struct):
    arches: list[str] | None = None
    caps: list[str] | None = None
    minKernel: Annotated[str, msgspec.Meta(pattern=r"^(\d+\.\d+)?$")] | None = None


class _Rule(msgspec.Struct):
    action: str
    name: str = ""
    names: list[str] | None = None
    errnoRet: int | None = None
    args: list[dict[str, int | str]] | None = None
    includes: _Condition | None = None
    excludes: _Condition | None = None


class _ArchMapEntry(msgspec.Struct):
    architecture: str
    subArchitectures: list[str] | None = None


class _Profile(msgspec.Struct):
    """The profile schema, used only for validation."""

    defaultAction: str
    defaultErrnoRet: int | None = None
    architectures: list[str] | None = None
    archMap: list[_ArchMapEntry] | None = None
    syscalls: list[_Rule] | None = None
    flags: list[str] | None = None


def parse_profile(text: str) -> Mapping[str, Any]:
    """Parse a stored profile without checking it again."""
    profile: dict[str, Any] = json.loads(text)
    return profile


def check_profile(text: str) -> None:
    """Raise InvalidArgument unless the client's text is a profile in Docker's format.

    `architectures` and `archMap` are mutually exclusive, and each rule needs exactly one of `name`
    and `names`.
    """
    try:
        checked = msgspec.json.decode(text, type=_Profile)
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"Decoding seccomp profile failed: {error}") from error
    if checked.architectures and checked.archMap:
        raise _make_conflict_error("architectures", "archMap")
    for rule in checked.syscalls or ():
        if rule.name and rule.names:
            raise _make_conflict_error("name", "names")
        if not rule.name and not rule.names:
            raise InvalidArgument("Decoding seccomp profile failed: a rule names no system call")


def _make_conflict_error(first: str, second: str) -> InvalidArgument:
    """Build the error for a seccomp profile that has two mutually exclusive fields."""
    return InvalidArgument(
        f"both '{first}' and '{second}' are specified in the seccomp profile, "
        f"use either '{first}' or '{second}'"
    )


def resolve_profile(
    profile: Mapping[str, Any],
    *,
    machine: str,
    capabilities: Collection[str],
    kernel: tuple[int, int],
) -> dict[str, Any]:
    """Return the OCI `linux.seccomp` object for a container with `capabilities`.

    Rules whose conditions exclude this machine, kernel or capability set are dropped.
    `defaultErrnoRet`, `flags` and the listener fields are copied if set.
    """
    docker_arch, seccomp_arch = _ARCHITECTURES.get(machine, (machine, ""))
    resolved: dict[str, Any] = {"defaultAction": profile["defaultAction"]}
    for key in _COPIED_FIELDS:
        if profile.get(key) is not None:
            resolved[key] = profile[key]
    resolved["architectures"] = _list_architectures(profile, seccomp_arch)
    resolved["syscalls"] = [
        _strip_conditions(rule)
        for rule in profile.get("syscalls") or ()
        if _is_applicable(rule, docker_arch, capabilities, kernel)
    ]
    return resolved


def _list_architectures(profile: Mapping[str, Any], native: str) -> list[str]:
    """Return the profile's `architectures`, or else `native` and its `archMap` subarchitectures.

    Without a matching `archMap` entry, returns only `native`, or [] if that is empty.
    """
    if profile.get("architectures"):
        return list(profile["architectures"])
    for entry in profile.get("archMap") or ():
        if entry["architecture"] == native:
            return [native, *(entry.get("subArchitectures") or ())]
    return [native] if native else []


def _is_applicable(
    rule: Mapping[str, Any],
    architecture: str,
    capabilities: Collection[str],
    kernel: tuple[int, int],
) -> bool:
    """Return whether the seccomp rule's `includes` and `excludes` let it apply here."""
    includes = rule.get("includes") or {}
    excludes = rule.get("excludes") or {}
    if includes.get("arches") and architecture not in includes["arches"]:
        return False
    if not all(name in capabilities for name in includes.get("caps") or ()):
        return False
    if includes.get("minKernel") and kernel < _parse_kernel_version(includes["minKernel"]):
        return False
    return not (
        architecture in (excludes.get("arches") or ())
        or any(name in capabilities for name in excludes.get("caps") or ())
        or (excludes.get("minKernel") and kernel >= _parse_kernel_version(excludes["minKernel"]))
    )


def _parse_kernel_version(text: str) -> tuple[int, int]:
    major, _, minor = text.partition(".")
    return int(major), int(minor or 0)


def _strip_conditions(rule: Mapping[str, Any]) -> dict[str, Any]:
    """Return the seccomp rule in OCI's form: `names`, `action`, and any `args` or `errnoRet`."""
    names = rule.get("names") or [rule["name"]]
    oci_rule: dict[str, Any] = {"names": list(names), "action": rule["action"]}
    if rule.get("args"):
        oci_rule["args"] = rule["args"]
    if rule.get("errnoRet") is not None:
        oci_rule["errnoRet"] = rule["errnoRet"]
    return oci_rule


class SeccompPrograms:
    """A cache of the latest compiled profiles."""

    def __init__(self) -> None:
        self._compile_cached = lru_cache(MAX_CACHED_PROFILES)(_compile)

    def annotate_config(self, config: Path) -> None:
        """Put the compiled profile into a bundle's config.json (for crun).

        Blocks; thread-safe. The file is unchanged if it has no profile, is already annotated, or
        compiling fails.
        """
        spec = msgspec.json.decode(config.read_bytes())
        profile = spec.get("linux", {}).get("seccomp")
        annotations = spec.setdefault("annotations", {})
        if profile is None or CRUN_ANNOTATION in annotations:
            return
        if compiled := self.build_annotations(profile):
            annotations |= compiled
            write_atomic(config, msgspec.json.encode(spec), durable=False)

    def build_annotations(self, profile: dict[str, Any]) -> Mapping[str, str]:
        """Return the annotation with the compiled profile for crun; none if compiling fails."""
        program = self._compile_cached(msgspec.json.encode(profile))
        return {CRUN_ANNOTATION: program} if program else {}


def _compile(profile: bytes) -> str:
    """Compile a seccomp profile's JSON to BPF in base64; log a failure and return ""."""
    try:
        return base64.b64encode(compile_filter(msgspec.json.decode(profile))).decode()
    except SampanError as error:  # the runtime compiles it, and reports what is wrong
        log.info(fields("seccomp left to the runtime", why=error.message))
        return ""
