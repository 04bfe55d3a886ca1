"""The local paths of past builds, kept in buildx's own files for `history`.

    <config>/buildx/refs/<builder>/<node>/<ref>   {"Target", "LocalPath", "DockerfilePath"}

The engine does not know local paths, so the client stores the directory that names a build. Sampan
and buildx read each other's files.
"""

import os
from contextlib import suppress

from sampan.cli.building.sources import REMOTE_PREFIXES
from sampan.cli.context import Context
from sampan.cli.type_hints import Mapping
from sampan.lib.jsontext import NotJson, decode, encode

BUILDER_NODE = "default/default"  # the builder and its node: the engine itself
_DEFAULT_FILE = "/Dockerfile"


def _get_refs_dir(context: Context) -> str:
    """Return the directory of past builds' local paths, under BUILDX_CONFIG if that is set."""
    root = context.environment.get("BUILDX_CONFIG") or f"{context.directory}/buildx"
    return f"{root}/refs/{BUILDER_NODE}"


def save_local_paths(context: Context, reference: str, source: str, dockerfile: str) -> None:
    """Store the paths of a build's context and Dockerfile; a failure to write is ignored.

    For a local context, both are made absolute, and the Dockerfile defaults to the context's.
    """
    is_local = source != "-" and not source.startswith(REMOTE_PREFIXES)
    if is_local:
        source = os.path.abspath(source)
        dockerfile = dockerfile and os.path.abspath(dockerfile)
        dockerfile = dockerfile or f"{source}{_DEFAULT_FILE}"
    paths = {"Target": "default", "LocalPath": source, "DockerfilePath": dockerfile}
    directory = _get_refs_dir(context)
    with suppress(OSError):
        os.makedirs(directory, mode=0o700, exist_ok=True)
        with open(f"{directory}/{reference}", "w", encoding="utf-8") as file:
            file.write(encode(paths))


def load_local_paths(context: Context, reference: str) -> tuple[str, str]:
    """Return the paths of a build's context and Dockerfile, "" if they aren't known."""
    try:
        with open(f"{_get_refs_dir(context)}/{os.path.basename(reference)}", "rb") as file:
            document = decode(file.read())
    except (OSError, NotJson):
        return "", ""
    if not isinstance(document, dict):
        return "", ""
    return str(document.get("LocalPath") or ""), str(document.get("DockerfilePath") or "")


def remove_local_paths(context: Context, reference: str) -> None:
    """Delete the file that records a past build's local paths, if it exists."""
    with suppress(OSError):
        os.unlink(f"{_get_refs_dir(context)}/{os.path.basename(reference)}")


def format_build_name(attributes: Mapping[str, str], source: str, dockerfile: str) -> str:
    """Return a build's display name from its attributes and the result of `load_local_paths`.

    /src/shop                              shop
    /src/shop, /src/shop/web/Dockerfile    shop/web
    /src/shop, /src/shop/Dockerfile.test   shop/Dockerfile.test
    --target api                           shop (api)
    """
    if explicit_name := attributes.get("build-arg:BUILDKIT_BUILD_NAME"):
        return explicit_name
    name = attributes.get("context", "") or _derive_name_from_paths(attributes, source, dockerfile)
    target = attributes.get("target", "")
    if target:
        return f"{name} ({target})" if name else target
    return name or attributes.get("vcs:source", "")


def _derive_name_from_paths(attributes: Mapping[str, str], source: str, dockerfile: str) -> str:
    """Derive a build's display name from its context directory and Dockerfile path.

    Without a local context, returns the `filename` attribute, or "" if that is `Dockerfile`.
    """
    if source in {"", "-"} or source.startswith(REMOTE_PREFIXES):
        file = attributes.get("filename", "")
        return "" if file == _DEFAULT_FILE[1:] else file
    path = (dockerfile or source).removesuffix(_DEFAULT_FILE)
    if path.startswith(source):
        return os.path.basename(source) + path.removeprefix(source)
    parent, name = os.path.split(path)
    return name if dockerfile.endswith(_DEFAULT_FILE) else f"{os.path.basename(parent)}/{name}"
