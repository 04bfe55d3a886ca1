"""Builds for several platforms: `platform=linux/amd64,linux/arm64`.

Platforms are built sequentially from one context. Platform-independent steps, such as
cross-compilers under `FROM --platform=$BUILDPLATFORM`, are cached after the first platform. The
result has a reference for each platform and is exported as an index (export/manifests.py).

    context:NAME::linux/arm64      a named context for that platform only
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from sampan.builder.build_spec import BuildSpec
from sampan.builder.named_contexts import NamedContext
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.frontends.named_contexts import define_state
from sampan.oci import image_config
from sampan.oci.platform import Platform
from sampan.wire.buildkit.gateway import Ref, RefMap, Result

PlatformStates = Mapping[Platform, ImageState]

PLATFORM_SEPARATOR = "::"


def split_by_platform(
    spec: BuildSpec, platforms: Sequence[Platform], scratch: Path
) -> Iterator[tuple[BuildSpec, Path]]:
    """Yield a spec and a newly created directory under `scratch` for each platform.

    Each spec has that platform's named contexts, and the platform appended to its name. If
    `platforms` is empty, yields `spec` and `scratch` unchanged.
    """
    if not platforms:
        yield spec, scratch
    for number, platform in enumerate(platforms):
        directory = scratch / f"platform-{number}"
        directory.mkdir()
        contexts = _select_named_contexts(spec.named_contexts, platform)
        yield (
            replace(
                spec, platform=platform, named_contexts=contexts, name=f"{spec.name} {platform}"
            ),
            directory,
        )


def _select_named_contexts(
    contexts: Mapping[str, NamedContext], platform: Platform
) -> dict[str, NamedContext]:
    """Return the named contexts for one platform; `NAME::PLATFORM` overrides `NAME`."""
    selected = {
        name: context for name, context in contexts.items() if PLATFORM_SEPARATOR not in name
    }
    for name, context in contexts.items():
        base_name, separator, context_platform = name.partition(PLATFORM_SEPARATOR)
        if separator and context_platform == str(platform):
            selected[base_name] = context
    return selected


def make_result(states: PlatformStates, identifier: str) -> Result:
    """Return the gateway's result, with a reference and a configuration for each platform."""
    refs = {
        str(platform): Ref(make_platform_reference(identifier, platform), define_state(state))
        for platform, state in states.items()
    }
    entries = [
        {"ID": str(platform), "Platform": msgspec.to_builtins(platform)} for platform in states
    ]
    metadata = {"refs.platforms": msgspec.json.encode({"Platforms": entries})}
    for platform, state in states.items():
        if state.image is not None:
            config = image_config.encode(state.image.spec)
            metadata[f"containerimage.config/{platform}"] = config
    return Result(refs=RefMap(refs), metadata=metadata)


def find_state(states: PlatformStates, reference: str, default: ImageState) -> ImageState:
    """Return the state of the platform that `reference` ends with, or `default`."""
    return next(
        (
            state
            for state_platform, state in states.items()
            if reference.endswith(f"-{state_platform}")
        ),
        default,
    )


def make_platform_reference(identifier: str, platform: Platform) -> str:
    """Return the id of one platform's part of the build result `identifier`."""
    return f"{identifier}-{platform}"
