"""Convert build flags to a Control.Solve request.

The request contains the dockerfile.v0 frontend's attributes, the exporters, the caches and the
entitlements, under the names that BuildKit's clients use.
"""

import os
import sys
from urllib.parse import quote

from sampan.cli.building import fields
from sampan.cli.building.attestations import list_attestations
from sampan.cli.building.calls import find_call
from sampan.cli.building.fields import OutputFlag
from sampan.cli.building.limits import list_limits
from sampan.cli.building.sources import LocalSources
from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.client.access_labels import require_egress_support
from sampan.client.buildkit.layout import find_cache
from sampan.client.buildkit.session import ExportTarget
from sampan.lib.text.flags import Flags
from sampan.wire.buildkit.control import CacheEntry, CacheOptions, Exporter, SolveRequest

FRONTEND = "dockerfile.v0"
EPOCH_VARIABLE = "SOURCE_DATE_EPOCH"
_ARCHIVE_EXPORTERS = frozenset({"tar", "oci", "docker"})


def list_outputs(flags: Flags) -> list[OutputFlag]:
    """Return the outputs of -o, --push and --load; without any, the engine's store. Raises Exit.

    `--push` applies to existing image outputs, or else adds one. Several `tar=false` outputs, and
    stdout as a destination if it is a terminal, are errors.
    """
    parse = fields.wrap_flag_parser("output", fields.parse_output)
    outputs = [parse(text) for text in flags.get_list("output")]
    if flags.get_bool("push"):
        images = [output for output in outputs if output.kind == "image"]
        for image in images:
            image.attributes["push"] = "true"
        if not images:
            outputs.append(fields.OutputFlag("image", {"push": "true"}))
    if flags.get_bool("load") and not any(output.kind == "moby" for output in outputs):
        outputs.append(fields.OutputFlag("moby", {}))
    if not outputs:
        outputs.append(fields.OutputFlag("moby", {}))
    if sum(output.is_layout for output in outputs) > 1:
        raise Exit(1, "ERROR: only one output of a build can have tar=false")
    for image in outputs:
        if image.dest == "-" and sys.stdout.isatty():
            raise Exit(
                1,
                f"ERROR: dest file is required for {image.kind} exporter. "
                "refusing to write to console",
            )
    return outputs


def list_export_targets(outputs: list[OutputFlag]) -> dict[int, ExportTarget]:
    """Return the local destinations, by the number of their exporter in the request.

    `cacheonly` outputs get no number, and outputs without a destination are omitted.
    """
    exporting = [output for output in outputs if output.kind != "cacheonly"]
    return {number: _make_target(output) for number, output in enumerate(exporting) if output.dest}


def _make_target(output: OutputFlag) -> ExportTarget:
    """Convert an `--output` flag to the local destination of the exported files.

    `tar`, `oci` and `docker` outputs are files, unless they are layouts. `mode=delete` clears the
    destination.
    """
    is_layout = output.is_layout
    return ExportTarget(
        output.dest,
        is_file=output.kind in _ARCHIVE_EXPORTERS and not is_layout,
        is_layout=is_layout,
        deletes_others=output.attributes.get("mode") == "delete",
    )


def make_request(
    context: Context, flags: Flags, sources: LocalSources, outputs: list[OutputFlag]
) -> SolveRequest:
    """Return the Solve request for the flags; add named contexts and caches to `sources`.

    Tags and annotations apply to every exporter. A `--call` request has no exporters and is not
    recorded in the build history. Raises Exit for an invalid flag.
    """
    parse = fields.wrap_flag_parser("annotation", fields.parse_annotation)
    common_attributes = {
        name: value for text in flags.get_list("annotation") for name, value in parse(text).items()
    }
    if flags.get_list("tag"):
        common_attributes["name"] = ",".join(flags.get_list("tag"))
    exporters = [
        Exporter(output.kind, {**output.attributes, **common_attributes})
        for output in outputs
        if output.kind != "cacheonly"
    ]
    return SolveRequest(
        Frontend=FRONTEND,
        FrontendAttrs={**_list_attributes(context, flags), **_list_contexts(flags, sources)},
        Exporters=[] if find_call(flags) else exporters,
        Cache=CacheOptions(
            Exports=_list_caches(flags, "cache-to", sources),
            Imports=_list_caches(flags, "cache-from", sources),
        ),
        Entitlements=flags.get_list("allow"),
        Internal=find_call(flags) is not None,  # keep --call requests out of the build history
    )


def _list_attributes(context: Context, flags: Flags) -> dict[str, str]:
    """Convert the build flags to the attributes of BuildKit's Dockerfile frontend.

    The platform defaults to DOCKER_DEFAULT_PLATFORM. Empty values are omitted, except for labels,
    build arguments and `no-cache`, where "" means all stages.
    """
    platform = flags.get_text("platform") or context.environment.get("DOCKER_DEFAULT_PLATFORM", "")
    network = flags.get_text("network")
    call = find_call(flags)
    attributes = {
        "target": flags.get_text("target"),
        "platform": platform.lower(),
        "force-network-mode": "" if network == "default" else network,
        "add-hosts": ",".join(_convert_host(entry) for entry in flags.get_list("add-host")),
        "cgroup-parent": flags.get_text("cgroup-parent"),
        "shm-size": str(flags.get_int("shm-size") or ""),
        "ulimit": ",".join(map(_format_ulimit, flags.get_objects("ulimit"))),
        "image-resolve-mode": "pull" if flags.get_bool("pull") else "",
        "squash": "true" if flags.get_bool("squash") else "",
        "requestid": call.request if call else "",
        **list_attestations(flags),
        **list_limits(flags),
        **{f"label:{name}": value for name, value in flags.get_map("label").items()},
        **{f"build-arg:{name}": value for name, value in _list_build_args(context, flags).items()},
    }
    non_empty = {name: value for name, value in attributes.items() if value or ":" in name}
    if flags.get_bool("no-cache"):
        non_empty["no-cache"] = ""
    elif flags.get_list("no-cache-filter"):
        non_empty["no-cache"] = ",".join(flags.get_list("no-cache-filter"))
    return non_empty


def _list_build_args(context: Context, flags: Flags) -> dict[str, str]:
    """Return the build arguments; a bare NAME takes its value from the environment, if set.

    The client config's proxy variables and SOURCE_DATE_EPOCH are defaults. `--explain` sets
    SAMPAN_EXPLAIN.
    """
    arguments: dict[str, str] = {}
    for item in flags.get_list("build-arg"):
        name, equals, value = item.partition("=")
        if equals or name in os.environ:
            arguments[name] = value if equals else os.environ[name]
        elif name == "SAMPAN_EGRESS":  # the engine refuses an empty list
            arguments[name] = ""
    require_egress_support(context.client, arguments)
    for name, value in context.config.get_proxy_variables(context.client.endpoint.address).items():
        arguments.setdefault(name, value)
    if epoch := context.environment.get(EPOCH_VARIABLE, ""):
        arguments.setdefault(EPOCH_VARIABLE, epoch)
    if flags.get_bool("explain"):
        arguments["SAMPAN_EXPLAIN"] = "1"
    return arguments


def _format_ulimit(limit: object) -> str:
    """Format a parsed ulimit as `name=soft:hard`."""
    assert isinstance(limit, dict)  # as the flag's ulimit parser returns it
    return f"{limit['Name']}={limit['Soft']}:{limit['Hard']}"


def _convert_host(entry: str) -> str:
    """Convert `name:address` or `name=address` to BuildKit's `name=address`."""
    separator_index = min(
        (index for index in (entry.find(":"), entry.find("=")) if index >= 0), default=len(entry)
    )
    return f"{entry[:separator_index]}={entry[separator_index + 1 :]}"


def _list_contexts(flags: Flags, sources: LocalSources) -> dict[str, str]:
    """Return the attributes of all contexts; add those that are directories to `sources`.

    Raises Exit if a named context's directory does not exist.
    """
    contexts = dict(sources.attributes)
    for name, value in flags.get_map("build-context").items():
        if "://" in value or value.startswith("git@"):
            contexts[f"context:{name}"] = value
            continue
        if not os.path.isdir(value):
            raise Exit(1, f"ERROR: failed to find build context {name}: no directory {value}")
        sources.directories[name] = value
        contexts[f"context:{name}"] = f"local:{name}"
    return contexts


def _list_caches(flags: Flags, flag: str, sources: LocalSources) -> list[CacheEntry]:
    """Return the entries of --cache-to or --cache-from; add their directories to `sources`.

    A local cache's path is URL-quoted, and an imported one gets the digest of its tag if that
    exists. Raises Exit for an invalid entry.
    """
    caches = []
    for text in flags.get_list(flag):
        kind, attributes = fields.wrap_flag_parser(flag, fields.parse_cache_entry)(text)
        key = "dest" if flag == "cache-to" else "src"
        if kind == "local" and (path := attributes.get(key)):
            attributes[key] = quote(os.fsencode(path))  # the name is sent in a header
            sources.caches[attributes[key]] = path
            if key == "src" and (digest := find_cache(path, attributes.get("tag", "latest"))):
                attributes.setdefault("digest", digest)
        caches.append(CacheEntry(kind, attributes))
    return caches
