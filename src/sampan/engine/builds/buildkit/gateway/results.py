"""The results that frontends and clients return: references, and configurations of images.

ref                  containerimage.config               one image
refs by platform     containerimage.config/PLATFORM      an index
"""

from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.build_call import FrontendResult
from sampan.errors import InvalidArgument
from sampan.oci.platform import Platform, parse_platform
from sampan.wire.buildkit.gateway import Result

IMAGE_CONFIG_KEY = "containerimage.config"
_PLATFORMS_KEY = "refs.platforms"
_CLIENT_METADATA_PREFIX = "frontend."  # metadata that a frontend has for the client

OciPlatform = Platform  # alias, because a field below shadows the name
Configure = Callable[[ImageState, bytes], ImageState]


class _PlatformEntry(msgspec.Struct, frozen=True):
    ID: str = ""
    Platform: OciPlatform | None = None


class _Platforms(msgspec.Struct, frozen=True):
    Platforms: list[_PlatformEntry] = []


def list_references(result: Result) -> dict[str, str]:
    """Return the ids of the returned results by platform; a single result's key is ""."""
    if result.refs is not None and result.refs.refs:
        return {key: reference.id for key, reference in result.refs.refs.items()}
    if result.refsDeprecated is not None and result.refsDeprecated.refs:
        return dict(result.refsDeprecated.refs)
    return {"": result.ref.id if result.ref is not None else result.refDeprecated}


def select_client_metadata(result: Result) -> dict[str, bytes]:
    """Return the `frontend.*` metadata, which a frontend addresses to the client."""
    return {
        name: value
        for name, value in result.metadata.items()
        if name.startswith(_CLIENT_METADATA_PREFIX)
    }


def join_results(
    results: Mapping[str, FrontendResult], result: Result, configure: Configure
) -> FrontendResult:
    """Join results by platform into one, and add the returned configurations.

    Blocks. The `frontend.*` metadata becomes its `response`, and platforms keep the frontend's
    order. A result of the built-in frontend is returned unchanged. Raises InvalidArgument.
    """
    first = next(iter(results.values()))
    if all(platform_result is first for platform_result in results.values()) and not first.is_llb:
        return first  # built-in frontend: every reference has all platforms
    states = {
        key: _configure_state(
            platform_result,
            result.metadata.get(f"{IMAGE_CONFIG_KEY}/{key}" if key else IMAGE_CONFIG_KEY),
            configure,
        )
        for key, platform_result in results.items()
    }
    metadata = {
        name: value.decode("utf-8", "replace")
        for name, value in select_client_metadata(result).items()
    }
    if "" in states:
        metadata = {**first.response, **metadata}
        return replace(first, state=states[""], response=metadata, is_llb=False)
    platforms = _parse_platforms(result)
    order = list(platforms)  # use the frontend's order; references are unordered
    keys = sorted(states, key=lambda key: (order.index(key) if key in order else len(order), key))
    by_platform = {platforms.get(key) or parse_platform(key): states[key] for key in keys}
    steps = tuple(step for platform_result in results.values() for step in platform_result.steps)
    return FrontendResult(
        next(iter(states.values())), platforms=by_platform, response=metadata, steps=steps
    )


def _configure_state(
    result: FrontendResult, config: bytes | None, configure: Configure
) -> ImageState:
    """Return the result's state, with the image config applied if it came from LLB."""
    return configure(result.state, config) if result.is_llb and config else result.state


def _parse_platforms(result: Result) -> dict[str, Platform]:
    """Return the platforms in a result's metadata, by id. Raises InvalidArgument."""
    text = result.metadata.get(_PLATFORMS_KEY, b"")
    try:
        entries = msgspec.json.decode(text, type=_Platforms).Platforms if text else []
    except msgspec.MsgspecError as error:
        raise InvalidArgument(f"invalid {_PLATFORMS_KEY}: {error}") from error
    return {entry.ID: entry.Platform for entry in entries if entry.Platform is not None}
