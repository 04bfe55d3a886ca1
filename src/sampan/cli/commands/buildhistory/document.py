"""Convert a build record to the document of `history inspect`, with buildx's fields and order.

Frontend options arrive as attributes (`target`, `label:NAME`, ...). Known attributes become fields,
and the others are listed in `Config.RestRaw`.
"""

import os
import time

from sampan.cli.building.local_refs import format_build_name, load_local_paths
from sampan.cli.commands.buildhistory.attachments import (
    get_attachment_type,
    list_attachments,
    list_materials,
)
from sampan.cli.commands.buildhistory.records import get_status, measure_duration_ns, to_nanoseconds
from sampan.cli.context import Context
from sampan.cli.type_hints import Document
from sampan.lib.go.gotime import format_ns
from sampan.lib.units import NANOS
from sampan.wire.buildkit.history import HistoryRecord

_CONFIG_ATTRIBUTES = {
    "Network": "force-network-mode",
    "ExtraHosts": "add-hosts",
    "Hostname": "hostname",
    "CgroupParent": "cgroup-parent",
    "ImageResolveMode": "image-resolve-mode",
    "MultiPlatform": "multi-platform",
    "NoCache": "no-cache",
    "NoCacheFilter": "no-cache",
    "ShmSize": "shm-size",
    "Ulimit": "ulimit",
    "Memory": "memory",
    "MemorySwap": "memswap",
    "CPUShares": "cpushares",
    "CPUPeriod": "cpuperiod",
    "CPUQuota": "cpuquota",
    "CPUSetCPUs": "cpusetcpus",
    "CPUSetMems": "cpusetmems",
    "CacheMountNS": "build-arg:BUILDKIT_CACHE_MOUNT_NS",
    "DockerfileCheckConfig": "build-arg:BUILDKIT_DOCKERFILE_CHECK",
    "SourceDateEpoch": "build-arg:SOURCE_DATE_EPOCH",
    "SandboxHostname": "build-arg:SANDBOX_HOSTNAME",
}
_LIST_FIELDS = frozenset({"ExtraHosts", "NoCacheFilter"})
_BOOLEAN_FIELDS = frozenset({"MultiPlatform", "NoCache"})
_GROUP_PREFIXES = {"NamedContexts": "context:", "BuildArgs": "build-arg:", "Labels": "label:"}
_HANDLED_PREFIXES = ("vcs:", "attest:", *_GROUP_PREFIXES.values())
_STATUS_NAMES = {"error": "failed"}
_KEEP_GIT_DIR_ATTRIBUTE = "build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR"


def make_inspect_document(context: Context, record: HistoryRecord) -> Document:
    """Return the record with all fields, including empty ones. `Duration` is in nanoseconds.

    Reads the build's local paths from buildx's files, and its provenance from the engine.
    """
    attributes = dict(record.FrontendAttrs)
    attributes.pop("frontend.caps", None)
    source, dockerfile = load_local_paths(context, record.Ref)
    name = format_build_name(attributes, source, dockerfile)
    remote = attributes.pop("context", "") if not source else ""
    file = attributes.pop("filename", "")
    config = _pop_config(attributes)
    document: Document = {
        "Name": name,
        "Ref": record.Ref,
        "Context": _make_relative(source, os.getcwd()) or remote,
        "Dockerfile": _make_relative(dockerfile, source) or file,
        "VCSRepository": attributes.get("vcs:source", ""),
        "VCSRevision": attributes.get("vcs:revision", ""),
        "Target": attributes.pop("target", ""),
        "Platform": [
            platform for platform in attributes.pop("platform", "").split(",") if platform
        ],
        "KeepGitDir": attributes.pop(_KEEP_GIT_DIR_ATTRIBUTE, "") in {"1", "true"},
        "NamedContexts": _pop_group(attributes, _GROUP_PREFIXES["NamedContexts"]),
        **_describe_outcome(record),
        "BuildArgs": _pop_group(attributes, _GROUP_PREFIXES["BuildArgs"]),
        "Labels": _pop_group(attributes, _GROUP_PREFIXES["Labels"]),
        "Config": config,
        "Materials": list_materials(context, record),
        "Attachments": [
            {"Digest": attachment.digest, "Platform": "", "Type": get_attachment_type(attachment)}
            for attachment in list_attachments(record)
        ],
    }
    config["RestRaw"] = [
        {"Name": key, "Value": value}
        for key, value in sorted(attributes.items())
        if not key.startswith(_HANDLED_PREFIXES)
    ]
    return document


def _describe_outcome(record: HistoryRecord) -> Document:
    """Return a past build's times, status, error and step counts.

    Times are local, and the status `error` is shown as `failed`.
    """
    status = get_status(record)
    error = record.error
    return {
        "StartedAt": _format_local_time(to_nanoseconds(record.CreatedAt)),
        "CompletedAt": _format_local_time(to_nanoseconds(record.CompletedAt))
        if record.CompletedAt
        else None,
        "Duration": measure_duration_ns(record),
        "Status": _STATUS_NAMES.get(status, status),
        "Error": {"Code": error.code, "Message": error.message} if error else None,
        "NumCompletedSteps": record.numCompletedSteps,
        "NumTotalSteps": record.numTotalSteps,
        "NumCachedSteps": record.numCachedSteps,
    }


def _pop_config(attributes: dict[str, str]) -> Document:
    """Remove the attributes that belong to `Config`, and return that field."""
    config: Document = {}
    for name, key in _CONFIG_ATTRIBUTES.items():
        value = attributes.get(key)
        if name in _LIST_FIELDS:
            config[name] = [part for part in (value or "").split(",") if part]
        elif name in _BOOLEAN_FIELDS:
            config[name] = value is not None and value in {"", "1", "true"}
        else:
            config[name] = value or ""
    for key in _CONFIG_ATTRIBUTES.values():
        attributes.pop(key, None)
    return config


def _pop_group(attributes: dict[str, str], prefix: str) -> list[dict[str, str]]:
    """Remove the attributes with a prefix, and return them as Name and Value pairs."""
    names = sorted(key for key in attributes if key.startswith(prefix))
    return [{"Name": key.removeprefix(prefix), "Value": attributes.pop(key)} for key in names]


def _make_relative(path: str, base: str) -> str:
    """Return the path relative to `base` if it is inside that directory, otherwise unchanged."""
    if not (path.startswith("/") and base.startswith("/")):
        return path
    relative = os.path.relpath(path, base)
    return path if relative.startswith("..") else relative


def _format_local_time(timestamp_ns: int) -> str:
    """Format a time in this machine's zone, as Go prints RFC 3339."""
    utc_offset_s = time.localtime(timestamp_ns // NANOS).tm_gmtoff
    text = format_ns(timestamp_ns + utc_offset_s * NANOS).removesuffix("Z")
    sign = "-" if utc_offset_s < 0 else "+"
    minutes = abs(utc_offset_s) // 60
    return f"{text}{sign}{minutes // 60:02}:{minutes % 60:02}" if utc_offset_s else f"{text}Z"


def drop_empty(document: Document) -> Document:
    """Return the document without empty fields at any depth, except counts, `Ref` and `Config`."""
    result: Document = {}
    for name, value in document.items():
        if isinstance(value, dict):
            value = drop_empty(value)
        elif isinstance(value, list):
            value = [
                drop_empty(element) if isinstance(element, dict) else element for element in value
            ]
        if value or name.startswith("Num") or name in {"Ref", "Config"}:
            result[name] = value
    return result
