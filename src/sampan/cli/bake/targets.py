"""Convert a bake target to the arguments of a `build` command."""

import csv
from io import StringIO
from posixpath import normpath

from sampan.cli.bake.attributes import ATTRIBUTE_READERS
from sampan.cli.building.sources import REMOTE_PREFIXES
from sampan.cli.type_hints import Any, Mapping
from sampan.errors import InvalidArgument

CWD_PREFIX = "cwd://"  # prefix of a local path, regardless of the bake file's location
TARGET_PREFIX = "target:"
# Attribute -> `build` flag. The flag is repeated for each list item or object member.
_FLAGS = {
    "annotations": "annotation",
    "args": "build-arg",
    "attest": "attest",
    "cache-from": "cache-from",
    "cache-to": "cache-to",
    "call": "call",
    "entitlements": "allow",
    "extra-hosts": "add-host",
    "labels": "label",
    "network": "network",
    "no-cache-filter": "no-cache-filter",
    "output": "output",
    "policy": "policy",
    "secret": "secret",
    "resources": "resource",
    "shm-size": "shm-size",
    "ssh": "ssh",
    "tags": "tag",
    "target": "target",
    "ulimits": "ulimit",
}


def _format_item(flag: str, item: Any) -> str:
    """Return a list's item as a flag's value: text as it is, an object as CSV.

    An SSH entry becomes `id=path,...`, or just its id if it has no paths.
    """
    if isinstance(item, str):
        return item
    if "paths" in item:
        return f"{item['id']}={','.join(item['paths'])}"
    if flag == "ssh" and item.keys() == {"id"}:
        return str(item["id"])  # an SSH agent
    text = StringIO()
    csv.writer(text, lineterminator="").writerow(f"{key}={value}" for key, value in item.items())
    return text.getvalue()


def normalise_context(source: str) -> str:
    """Return a context as `build` takes it: without `cwd://`, and with a normalised path.

    URLs and `target:` references are not normalised. An empty path becomes `.`.
    """
    path = source.removeprefix(CWD_PREFIX)
    return (
        path
        if path.startswith((TARGET_PREFIX, *REMOTE_PREFIXES)) or "://" in path
        else normpath(path)
    )


def list_build_args(target: Mapping[str, Any], contexts: Mapping[str, str]) -> list[str]:
    """Return the `build` flags of a target, without `--file`; `contexts` are the named ones.

    The context argument is not included either.
    """
    args = []
    for key, flag in _FLAGS.items():
        value = target.get(key) or []
        if isinstance(value, dict):
            value = [f"{name}={member}" for name, member in value.items()]
        for item in [value] if isinstance(value, str) else value:
            args += [f"--{flag}", _format_item(flag, item)]
    args += [f"--{key}" for key in ("no-cache", "pull") if target.get(key)]
    args += ["--platform", ",".join(target["platforms"])] if target.get("platforms") else []
    for context, source in contexts.items():
        args += ["--build-context", f"{context}={source}"]
    return args


def list_target_dependencies(target: Mapping[str, Any]) -> list[str]:
    """Return the targets whose results this target uses as contexts."""
    sources = (target.get("contexts") or {}).values()
    return [
        source.removeprefix(TARGET_PREFIX) for source in sources if source.startswith(TARGET_PREFIX)
    ]


def order_targets(selected: list[str], targets: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Return `selected` and the targets they need, dependencies first.

    Raises InvalidArgument for an unknown target or a cycle.
    """
    ordered: list[str] = []

    def visit(name: str, visiting: tuple[str, ...]) -> None:
        if name in ordered:
            return
        if name in visiting or name not in targets:
            raise InvalidArgument(f"target {name} can't be a context here")
        for dependency in list_target_dependencies(targets[name]):
            visit(dependency, (*visiting, name))
        ordered.append(name)

    for name in selected:
        visit(name, ())
    return ordered


def prepare_for_print(target: Mapping[str, Any], *, is_selected: bool) -> dict[str, Any]:
    """Return a target for `--print`: with defaults, without empty values, `${` escaped.

    A target that is not selected gets the output `cacheonly`.
    """
    printable = {**target, "context": normalise_context(target.get("context", ""))}
    printable["dockerfile"] = target.get("dockerfile") or "Dockerfile"
    if not is_selected:
        printable["output"] = [{"type": "cacheonly"}]
    for key in ("annotations", "args", "dockerfile-inline", "extra-hosts", "labels"):
        if key in printable:
            printable[key] = _escape(printable[key])
    return {
        key: printable[key]
        for key in ATTRIBUTE_READERS
        if printable.get(key) not in (None, "", [], {})
    }


def _escape(value: Any) -> Any:
    """Escape HCL's template markers in all nested strings, and sort the dicts' keys."""
    if isinstance(value, dict):
        return {key: _escape(value[key]) for key in sorted(value)}
    if isinstance(value, list):
        return [_escape(item) for item in value]
    return value.replace("${", "$${").replace("%{", "%%{")
