"""Build arguments: their declarations, their values, and their visibility in stages.

Global ARGs (before the first FROM) apply to FROM lines, and within a stage only after being
redeclared. A stage inherits the ARGs of its base stage. As in BuildKit, the later of ENV and ARG
takes precedence. Undeclared proxy variables are passed to RUN but excluded from history and cache
keys. Platform arguments such as TARGETARCH are predefined global ARGs.
"""

from collections.abc import Mapping

from msgspec import Struct, field

from sampan.builder.build_spec import EPOCH_ARGUMENT
from sampan.builder.dockerfile.expand import expand
from sampan.builder.dockerfile.instructions import Arg
from sampan.builder.dockerfile.stages import Dockerfile
from sampan.oci.platform import Platform
from sampan.wire.extensions.labels import EGRESS_ARGUMENT

PROXY_VARIABLES = frozenset(
    name
    for upper in ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY")
    for name in (upper, upper.lower())
)


# Arguments to the builder itself.
_BUILDER_ARGUMENTS = frozenset(
    {
        *("BUILDKIT_CACHE_MOUNT_NS", "BUILDKIT_CONTEXT_KEEP_GIT_DIR", "BUILDKIT_DOCKERFILE_CHECK"),
        *("BUILDKIT_INLINE_CACHE", "BUILDKIT_MULTI_PLATFORM", "BUILDKIT_SANDBOX_HOSTNAME"),
        *("BUILDKIT_SYNTAX", EPOCH_ARGUMENT, EGRESS_ARGUMENT),
    }
)


def list_platform_arguments(target: Platform, build: Platform, stage: str) -> dict[str, str]:
    """Return the predefined arguments, such as TARGETARCH and BUILDOS.

    TARGETSTAGE is `stage`, or "default" if that is empty.
    """
    arguments = {"TARGETSTAGE": stage or "default"}
    for prefix, platform in (("TARGET", target), ("BUILD", build)):
        arguments[f"{prefix}PLATFORM"] = str(platform)
        arguments[f"{prefix}OS"] = platform.os
        arguments[f"{prefix}ARCH"] = platform.architecture
        arguments[f"{prefix}VARIANT"] = platform.variant
    return arguments


class GlobalScope(Struct):
    """The arguments visible to FROM; `build_args` are the client's, with None for no value."""

    build_args: Mapping[str, str | None]
    values: dict[str, str]
    escape: str

    def declare(self, instruction: Arg) -> None:
        """Declare a global ARG's names, with the client's values or else their defaults."""
        for name, default in instruction.names:
            name = expand(name, self.values, self.escape)
            value = self.build_args.get(name)
            if value is None and default is not None:
                value = expand(default, self.values, self.escape)
            if value is not None:
                self.values[name] = value

    def expand(self, word: str) -> str:
        """Substitute the global build arguments in the word."""
        return expand(word, self.values, self.escape)


class StageScope(Struct):
    """A stage's declared ARGs; `values` omits those that are unset or overridden by ENV."""

    globals: GlobalScope
    values: dict[str, str] = field(default_factory=dict)
    declared: set[str] = field(default_factory=set)

    def declare(self, name: str, default: str | None) -> None:
        """Declare an ARG with the client's value, else its default, else the global value."""
        self.declared.add(name)
        value = self.globals.build_args.get(name)
        if value is None:
            value = default if default is not None else self.globals.values.get(name)
        if value is not None:
            self.values[name] = value

    def copy_for_child(self) -> "StageScope":
        """Return a copy for a stage that is based on this one."""
        return StageScope(self.globals, dict(self.values), set(self.declared))

    def list_proxies(self) -> dict[str, str]:
        """Return the proxy variables that the client gave and no ARG declares."""
        return {
            name: value
            for name, value in self.globals.build_args.items()
            if name in PROXY_VARIABLES and name not in self.declared and value is not None
        }


def list_unused_arguments(
    dockerfile: Dockerfile, build_args: Mapping[str, str | None]
) -> list[str]:
    """Return the client's build arguments that no ARG of the file declares, sorted.

    Proxy variables and arguments to the builder itself are never listed.
    """
    declared = {name for arg in dockerfile.global_args for name, _ in arg.names}
    for stage in dockerfile.stages:
        for instruction in stage.instructions:
            if isinstance(instruction, Arg):
                declared |= {name for name, _ in instruction.names}
    return sorted(set(build_args) - declared - PROXY_VARIABLES - _BUILDER_ARGUMENTS)
