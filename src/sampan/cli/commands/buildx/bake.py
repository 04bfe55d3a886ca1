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
from sampan.cli.bake.compose_files import read_services
from sampan.cli.bake.entitlements import list_missing, list_privileges, read_grants
from sampan.cli.bake.targets import (
    HERE,
    TARGET,
    list_words,
    normalise_context,
    order_targets,
    prepare_for_print,
)
from sampan.cli.building.sources import REMOTE
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON, check_builder
from sampan.cli.context import Context
from sampan.cli.hints import Any, Mapping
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
PASSED = ("call", "provenance", "sbom")  # flags passed unchanged to each build


def _read_files(context: Context, flags: Flags) -> BakeFile:
    """Read the files named by -f, or the default files. Raises Exit or InvalidArgument."""
    environment = dict(context.environment)
    for item in flags.items("var"):
        name, _, value = item.partition("=")
        environment[name] = value
    given = {"BAKE_CMD_CONTEXT": HERE, "BAKE_LOCAL_PLATFORM": str(host_platform())}
    bake_file = BakeFile(environment, given)
    names = flags.items("file")
    if not names:
        compose = [name for name in COMPOSE_FILES if Path(name).exists()][:1]
        names = compose + [name for name in BAKE_FILES if Path(name).exists()]
    if not names:
        raise Exit(1, "ERROR: couldn't find a bake definition")
    compose = [name for name in names if name.endswith((".yaml", ".yml"))]
    if compose:
        bake_file.add_targets(read_services(compose, environment))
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
    """Return the overrides from `--set` and its shorthand flags."""
    overrides = Overrides(context.environment)
    words = flags.items("set") + [f"*.{name}=true" for name in ("push", "load") if flags.on(name)]
    for name in ("no-cache", "pull"):
        if flags.given(name):
            words.append(f"*.{name}={str(flags.on(name)).lower()}")
    for word in words:
        overrides.add(word, file.name_targets())
    return overrides


def _expand_patterns(asked: list[str], known: list[str]) -> list[str]:
    """Return the names, with patterns such as `web-*` replaced by the names they match."""
    return [
        name
        for word in asked
        for name in (fnmatch.filter(known, word) if set(word) & set("*?[") else ()) or [word]
    ]


def _format_definition(
    asked: list[str], groups: dict[str, list[str]], chosen: list[str], targets: Mapping[str, Any]
) -> str:
    """Return the groups and targets as a JSON bake file; `asked` is its default group."""
    default = {*groups.get("default", []), *asked} - {"default"}
    shown = {name: {"targets": members} for name, members in groups.items()}
    shown["default"] = {"targets": sorted(default) or ["default"]}
    printable = {
        name: prepare_for_print(targets[name], is_chosen=name in chosen)
        for name in sorted(order_targets(chosen, targets))
    }
    return encode_indented({"group": shown, "target": printable}, "  ") + "\n"


def _check_privileges(
    context: Context, flags: Flags, targets: Mapping[str, Mapping[str, Any]], overrides: Overrides
) -> None:
    """Check whether the targets need entitlements that `--allow` and `--set` do not grant.

    On a terminal, prompt and raise Exit if the user declines. Without a terminal, print a warning,
    or raise Exit if BUILDX_BAKE_ENTITLEMENTS_FS=1.
    """
    words = [word for text in flags.items("allow") for word in text.split(",")]
    setting = context.environment.get("BUILDX_BAKE_ENTITLEMENTS_FS", "").lower()
    granted = read_grants([*words, "fs=*" if setting in {"0", "false"} else "fs=."])
    granted += read_grants(f"fs.read={Path(name).parent}" for name in flags.items("file"))
    for name in targets:
        typed: dict[str, Any] = {}
        overrides.apply(name, typed)
        granted += list_privileges(typed)
    needed = (privilege for target in targets.values() for privilege in list_privileges(target))
    if missing := list_missing(needed, granted):
        text = f"additional privileges requested: pass {' '.join(missing)} to grant them"
        if not sys.stdin.isatty() and setting not in {"1", "true"}:
            context.err(f"WARNING: {text}\n")
        elif not (sys.stdin.isatty() and context.confirm(text)):
            raise Exit(1, f"ERROR: {text}")


def run_buildx_bake(context: Context, flags: Flags, names: list[str]) -> None:
    """Build the named targets and their dependencies in sequence, or handle --list or --print.

    Raises Unsupported for a remote definition, and Exit at the first failed build.
    """
    if names and names[0].startswith(REMOTE):
        raise Unsupported("bake of a remote definition is not supported: clone it first")
    file = _read_files(context, flags)
    overrides = _read_overrides(context, flags, file)
    targets = file.list_targets(overrides)
    if flags.given("list"):
        context.out("".join(f"{name}\n" for name in [*sorted(file.groups), *sorted(targets)]))
        return
    for text in sorted(file.warnings):
        context.err(f"WARN: {text}\n")
    names = _expand_patterns(names or ["default"], [*file.groups, *targets])
    chosen, groups = file.list_chosen(names, targets)
    if flags.on("print"):
        context.out(_format_definition(names, groups, chosen, targets))
        return
    check_builder(context, flags)
    built = {name: targets[name] for name in order_targets(chosen, targets)}
    _check_privileges(context, flags, built, overrides)
    images: dict[str, str] = {}
    told: dict[str, object] = {}
    for name in built:
        images[name] = _build(
            context, flags, name, targets, images, told=None if name not in chosen else told
        )
    if path := flags.text("metadata-file"):
        Path(path).write_text(encode_indented(told, "  ") + "\n", encoding="utf-8")


def _build(
    context: Context,
    flags: Flags,
    name: str,
    targets: Mapping[str, Mapping[str, Any]],
    images: Mapping[str, str],
    *,
    told: dict[str, object] | None,
) -> str:
    """Build one target, store its result in `metadata`, and return the image ID or "".

    `metadata` is None for a target that is only another target's context; its outputs are skipped.
    Raises Exit if the build fails.
    """
    from sampan.cli.commands.images.build import BUILD

    target = dict(targets[name])
    if told is None:
        target.pop("output", None)
    contexts = {
        key: f"docker-image://{images[source.removeprefix(TARGET)]}"
        if source.startswith(TARGET)
        else normalise_context(source)
        for key, source in (target.get("contexts") or {}).items()
    }
    words = list_words(target, contexts)
    if told is not None:
        words += ["--check"] if flags.on("check") else []
        words += [f"--{flag}={flags.text(flag)}" for flag in PASSED if flags.text(flag)]
    words += ["--progress", flags.text("progress")] if flags.text("progress") else []
    source = normalise_context(target.get("context", ""))
    context.err(f"[{name}] building {source}\n")
    with tempfile.TemporaryDirectory(prefix="sampan-bake") as scratch:
        words += ["--file", _find_dockerfile(target, source, scratch)]
        words += ["--iidfile", f"{scratch}/id", "--metadata-file", f"{scratch}/told"]
        given, rest = parse(BUILD.flags, [*words, source])
        if status := BUILD.run(context, given, rest):
            raise Exit(status, f"ERROR: target {name} failed")
        identity = Path(scratch, "id")
        result = Path(scratch, "told")
        if told is not None and result.exists():
            told[name] = decode(result.read_bytes())
        return identity.read_text() if identity.exists() else ""


def _find_dockerfile(target: Mapping[str, Any], source: str, scratch: str) -> str:
    """Return the path of the target's Dockerfile; write an inline one into `scratch`."""
    if inline := target.get("dockerfile-inline"):
        path = Path(scratch, "Dockerfile")
        path.write_text(str(inline))
        return str(path)
    name = target.get("dockerfile") or "Dockerfile"
    if name.startswith(HERE):
        return str(name.removeprefix(HERE))
    return name if source.startswith(REMOTE) else str(Path(source, name))


BAKE = Command(
    run_buildx_bake,
    "[OPTIONS] [TARGET...]",
    flags=(
        Flag("--allow list", "Grant fs.read=DIR, fs.write=DIR, ssh, network.host, ..."),
        *COMMON,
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
