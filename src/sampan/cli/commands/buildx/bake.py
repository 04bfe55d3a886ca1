"""`buildx bake`: build the targets of a bake file, running the `build` command for each target.

Without -f, buildx's default files are read: the Compose file, docker-bake.json, docker-bake.hcl and
their overrides. A target that is another target's context is built first.
"""

import fnmatch
import sys
import tempfile
from pathlib import Path

from sampan.cli.bake.attributes import Overrides
from sampan.cli.bake.bakefile import BakeFile
from sampan.cli.bake.compose_files import load_compose_targets
from sampan.cli.bake.entitlements import list_missing_grants, list_privileges, parse_grants
from sampan.cli.bake.targets import (
    CWD_PREFIX,
    TARGET_PREFIX,
    list_build_args,
    normalise_context,
    order_targets,
    prepare_for_print,
)
from sampan.cli.building.sources import REMOTE_PREFIXES
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON_FLAGS, check_builder
from sampan.cli.context import Context
from sampan.cli.type_hints import Any, Mapping
from sampan.errors import Unsupported
from sampan.lib.jsontext import decode, encode_indented
from sampan.lib.text.flags import Flag, Flags, parse
from sampan.lib.text.textfile import NotText, decode_text
from sampan.oci.platform import host_platform

COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
BAKE_FILES = (
    *("docker-bake.json", "docker-bake.hcl"),
    *("docker-bake.override.json", "docker-bake.override.hcl"),
)
FORWARDED_FLAGS = ("call", "provenance", "sbom")  # flags passed unchanged to each build


def _read_files(context: Context, flags: Flags) -> BakeFile:
    """Read the files named by -f, or the default files. Raises Exit or InvalidArgument.

    Compose files are read before the others, and "-" is stdin. `--var` overrides environment
    variables.
    """
    environment = dict(context.environment)
    for item in flags.get_list("var"):
        name, _, value = item.partition("=")
        environment[name] = value
    builtin_variables = {
        "BAKE_CMD_CONTEXT": CWD_PREFIX,
        "BAKE_LOCAL_PLATFORM": str(host_platform()),
    }
    bake_file = BakeFile(environment, builtin_variables)
    names = flags.get_list("file")
    if not names:
        compose = [name for name in COMPOSE_FILES if Path(name).exists()][:1]
        names = compose + [name for name in BAKE_FILES if Path(name).exists()]
    if not names:
        raise Exit(1, "ERROR: couldn't find a bake definition")
    compose = [name for name in names if name.endswith((".yaml", ".yml"))]
    if compose:
        bake_file.add_targets(load_compose_targets(compose, environment))
    for name in names:
        if name not in compose:
            try:
                content = sys.stdin.buffer.read() if name == "-" else Path(name).read_bytes()
                bake_file.add_text(name, decode_text(content).replace("\r\n", "\n"))
            except OSError as error:
                raise Exit(1, f"ERROR: open {name}: {str(error.strerror).lower()}") from error
            except NotText as error:
                raise Exit(1, f"ERROR: {name}: {error}") from error
    return bake_file


def _read_overrides(context: Context, flags: Flags, file: BakeFile) -> Overrides:
    """Return the overrides from `--set` and its shorthand flags.

    The shorthands `--push`, `--load`, `--no-cache` and `--pull` apply to all targets.
    """
    overrides = Overrides(context.environment)
    assignments = flags.get_list("set") + [
        f"*.{name}=true" for name in ("push", "load") if flags.get_bool(name)
    ]
    for name in ("no-cache", "pull"):
        if flags.is_set(name):
            assignments.append(f"*.{name}={str(flags.get_bool(name)).lower()}")
    for assignment in assignments:
        overrides.add(assignment, file.expand_targets())
    return overrides


def _expand_patterns(requested: list[str], available: list[str]) -> list[str]:
    """Return the names, with patterns such as `web-*` replaced by the names they match.

    A pattern without matches is kept.
    """
    return [
        name
        for pattern in requested
        for name in (fnmatch.filter(available, pattern) if set(pattern) & set("*?[") else ())
        or [pattern]
    ]


def _format_definition(
    requested: list[str],
    groups: dict[str, list[str]],
    selected: list[str],
    targets: Mapping[str, Any],
) -> str:
    """Return the groups and targets as a JSON bake file; `requested` is its default group.

    The targets are the selected ones and those that they use as contexts.
    """
    default = {*groups.get("default", []), *requested} - {"default"}
    group_blocks = {name: {"targets": members} for name, members in groups.items()}
    group_blocks["default"] = {"targets": sorted(default) or ["default"]}
    printable = {
        name: prepare_for_print(targets[name], is_selected=name in selected)
        for name in sorted(order_targets(selected, targets))
    }
    return encode_indented({"group": group_blocks, "target": printable}, "  ") + "\n"


def _check_privileges(
    context: Context, flags: Flags, targets: Mapping[str, Mapping[str, Any]], overrides: Overrides
) -> None:
    """Check whether the targets need entitlements that `--allow` and `--set` do not grant.

    On a terminal, prompt and raise Exit if the user declines. Without a terminal, print a warning,
    or raise Exit if BUILDX_BAKE_ENTITLEMENTS_FS=1; the value 0 grants all paths. The current
    directory, and reading the directories of -f files, are always granted.
    """
    allowed = [value for text in flags.get_list("allow") for value in text.split(",")]
    setting = context.environment.get("BUILDX_BAKE_ENTITLEMENTS_FS", "").lower()
    granted = parse_grants([*allowed, "fs=*" if setting in {"0", "false"} else "fs=."])
    granted += parse_grants(f"fs.read={Path(name).parent}" for name in flags.get_list("file"))
    for name in targets:
        overridden: dict[str, Any] = {}
        overrides.apply(name, overridden)
        granted += list_privileges(overridden)
    needed = (privilege for target in targets.values() for privilege in list_privileges(target))
    if missing := list_missing_grants(needed, granted):
        text = f"additional privileges requested: pass {' '.join(missing)} to grant them"
        if not sys.stdin.isatty() and setting not in {"1", "true"}:
            context.err(f"WARNING: {text}\n")
        elif not (sys.stdin.isatty() and context.confirm(text)):
            raise Exit(1, f"ERROR: {text}")


def run_buildx_bake(context: Context, flags: Flags, names: list[str]) -> None:
    """Build the named targets and their dependencies in sequence, or handle --list or --print.

    The default is the group `default`. Checks entitlements first, and writes --metadata-file last.
    Raises Unsupported for a remote definition, and Exit at the first failed build.
    """
    if names and names[0].startswith(REMOTE_PREFIXES):
        raise Unsupported("bake of a remote definition is not supported: clone it first")
    file = _read_files(context, flags)
    overrides = _read_overrides(context, flags, file)
    targets = file.list_targets(overrides)
    if flags.is_set("list"):
        context.out("".join(f"{name}\n" for name in [*sorted(file.groups), *sorted(targets)]))
        return
    for text in sorted(file.warnings):
        context.err(f"WARN: {text}\n")
    names = _expand_patterns(names or ["default"], [*file.groups, *targets])
    selected, groups = file.expand_groups(names, targets)
    if flags.get_bool("print"):
        context.out(_format_definition(names, groups, selected, targets))
        return
    check_builder(context, flags)
    built = {name: targets[name] for name in order_targets(selected, targets)}
    _check_privileges(context, flags, built, overrides)
    images: dict[str, str] = {}
    metadata: dict[str, object] = {}
    for name in built:
        images[name] = _build_target(
            context,
            flags,
            name,
            targets,
            images,
            metadata=None if name not in selected else metadata,
        )
    if path := flags.get_text("metadata-file"):
        Path(path).write_text(encode_indented(metadata, "  ") + "\n", encoding="utf-8")


def _build_target(
    context: Context,
    flags: Flags,
    name: str,
    targets: Mapping[str, Mapping[str, Any]],
    images: Mapping[str, str],
    *,
    metadata: dict[str, object] | None,
) -> str:
    """Build one target, store its result in `metadata`, and return the image ID or "".

    `metadata` is None for a target that is only another target's context; its outputs are skipped.
    `images` has the IDs of the targets already built. Prints a heading to stderr. Raises Exit if
    the build fails.
    """
    from sampan.cli.commands.images.build import BUILD

    target = dict(targets[name])
    if metadata is None:
        target.pop("output", None)
    contexts = {
        key: f"docker-image://{images[source.removeprefix(TARGET_PREFIX)]}"
        if source.startswith(TARGET_PREFIX)
        else normalise_context(source)
        for key, source in (target.get("contexts") or {}).items()
    }
    args = list_build_args(target, contexts)
    if metadata is not None:
        args += ["--check"] if flags.get_bool("check") else []
        args += [
            f"--{flag}={flags.get_text(flag)}" for flag in FORWARDED_FLAGS if flags.get_text(flag)
        ]
    args += ["--progress", flags.get_text("progress")] if flags.get_text("progress") else []
    source = normalise_context(target.get("context", ""))
    context.err(f"[{name}] building {source}\n")
    with tempfile.TemporaryDirectory(prefix="sampan-bake") as temp_dir:
        args += ["--file", _prepare_dockerfile(target, source, temp_dir)]
        args += ["--iidfile", f"{temp_dir}/id", "--metadata-file", f"{temp_dir}/told"]
        build_flags, positionals = parse(BUILD.flags, [*args, source])
        if status := BUILD.run(context, build_flags, positionals):
            raise Exit(status, f"ERROR: target {name} failed")
        iid_file = Path(temp_dir, "id")
        metadata_file = Path(temp_dir, "told")
        if metadata is not None and metadata_file.exists():
            metadata[name] = decode(metadata_file.read_bytes())
        return iid_file.read_text() if iid_file.exists() else ""


def _prepare_dockerfile(target: Mapping[str, Any], source: str, temp_dir: str) -> str:
    """Return the path of the target's Dockerfile; write an inline one into `temp_dir`.

    A name is relative to the context, unless it starts with `cwd://` or the context is remote.
    """
    if inline := target.get("dockerfile-inline"):
        path = Path(temp_dir, "Dockerfile")
        path.write_text(str(inline))
        return str(path)
    name = target.get("dockerfile") or "Dockerfile"
    if name.startswith(CWD_PREFIX):
        return str(name.removeprefix(CWD_PREFIX))
    return name if source.startswith(REMOTE_PREFIXES) else str(Path(source, name))


BAKE = Command(
    run_buildx_bake,
    "[OPTIONS] [TARGET...]",
    flags=(
        Flag("--allow list", "Grant fs.read=DIR, fs.write=DIR, ssh, network.host, ..."),
        *COMMON_FLAGS,
        Flag("--call string", "What to do: build, check, outline or targets"),
        Flag("--check", "Check the Dockerfiles and build nothing"),
        Flag("-f, --file list", "Build definition file"),
        Flag("--list string", "List targets and groups"),
        Flag("--load", "Load the images into the engine's image store"),
        Flag("--metadata-file string", "Write the results as JSON to the file"),
        Flag("--no-cache", "Do not use cache when building the images"),
        Flag("--policy list", "Build policies: only disabled=true", hidden=True),
        Flag("--print", "Print the options without building"),
        Flag("--progress string", "Display: auto, plain, tty, rawjson or quiet"),
        Flag("--provenance string", "The same as --set=*.attest=type=provenance"),
        Flag("--pull", "Always attempt to pull all referenced images"),
        Flag("--push", "Push the images to their registries"),
        Flag("--sbom string", "The same as --set=*.attest=type=sbom"),
        Flag("--set list", "Override a target's value (target.key=value)"),
        Flag("--var list", "Set a variable's value (name=value)"),
    ),
)
