"""The flags of `build`. cli/building runs the build over the BuildKit protocol."""

import os

from sampan.cli.building.limits import LIMIT_FLAGS
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import BUILDER_FLAG, DEBUG_FLAG, check_builder
from sampan.cli.context import Context
from sampan.cli.references import BadReference, split_reference
from sampan.cli.runflags import checks
from sampan.lib.text.flags import Flag, Flags


def _reject_unsupported_flags(flags: Flags) -> None:
    """Raise Exit for flags that ask for features which this engine doesn't have.

    These are content trust, build policies, a non-default isolation and security options.
    """
    if not flags.get_bool("disable-content-trust"):
        raise Exit(1, "ERROR: --disable-content-trust=false: content trust is not supported")
    for text in flags.get_list("policy"):
        if text != "disabled=true":
            raise Exit(1, "ERROR: --policy: build policies are not supported, only disabled=true")
    if flags.get_text("isolation") not in {"", "default"}:
        raise Exit(1, f"ERROR: --isolation: unsupported isolation {flags.get_text('isolation')!r}")
    if flags.get_list("security-opt"):
        raise Exit(1, "ERROR: --security-opt: builds have no security options on linux")


def _check_tag(text: str) -> str:
    """Return the text if it is a valid image reference; otherwise raise ValueError."""
    try:
        split_reference(text)
    except BadReference as error:
        raise ValueError(str(error)) from error
    return text


def _parse_call(text: str) -> object:
    """Parse the value of `--call`, importing its parser only when needed."""
    from sampan.cli.building.calls import parse_call

    return parse_call(text)


def _parse_check(text: str) -> object:
    """Parse the value of `--check`, importing its parser only when needed."""
    from sampan.cli.building.calls import parse_check

    return parse_check(text)


def run_build(context: Context, flags: Flags, arguments: list[str]) -> int:
    """Build the context in `arguments[0]` over BuildKit, and return the exit status.

    Warns about an ignored `.rego` policy file. Raises NotFound for an unknown builder, and Exit for
    an unsupported flag or a failed build.
    """
    from sampan.cli.building.run import run as run_buildkit

    check_builder(context, flags)
    _warn_of_ignored_policy(context, flags, arguments[0])
    _reject_unsupported_flags(flags)
    return run_buildkit(context, flags, arguments[0])


def _warn_of_ignored_policy(context: Context, flags: Flags, source: str) -> None:
    """Warn that DOCKERFILE.rego, which buildx would apply, is ignored, unless --policy is set."""
    path = f"{flags.get_text('file') or f'{source}/Dockerfile'}.rego"
    if os.path.isfile(path) and not flags.get_list("policy"):
        context.err(f"WARNING: {path} is not applied: build policies are not supported\n")


BUILD = Command(
    run_build,
    "[OPTIONS] PATH | URL | -",
    flags=(
        Flag(
            "--add-host list",
            'Add a custom host-to-IP mapping ("host:ip")',
            check=checks.parse_extra_host,
        ),
        Flag("--allow strings", "Allow an entitlement (network.host, security.insecure)"),
        Flag("--annotation list", "Add an annotation to the image (name=value)"),
        Flag("--attest list", "Attestations (type=sbom or type=provenance,mode=max)"),
        Flag("--build-arg list", "Set build-time variables"),
        Flag("--build-context list", "Additional build contexts (name=path)"),
        BUILDER_FLAG,
        Flag(
            "--call string",
            "What to do: build, check, outline or targets",
            check=_parse_call,
            shown_default='"build"',
        ),
        Flag("--cache-from list", "External cache sources (images or caches)"),
        Flag("--cache-to list", "Where to write the build cache (type=registry,ref=NAME)"),
        Flag("--cgroup-parent string", "Parent cgroup for the RUN instructions"),
        Flag("--check", "The same as --call=check", check=_parse_check, alias_of="call"),
        Flag("--compress", "No effect: only what is needed is sent"),
        *LIMIT_FLAGS,
        DEBUG_FLAG,
        Flag("--disable-content-trust", "Skip image verification", default=True),
        Flag("--explain", "Explain why each step was not cached"),
        Flag("-f, --file string", 'Name of the Dockerfile (default "PATH/Dockerfile")'),
        Flag("--force-rm", "Always remove intermediate containers"),
        Flag("--iidfile string", "Write the image ID to the file"),
        Flag("--isolation string", "Container isolation technology"),
        Flag("--label list", "Set metadata for an image", check=checks.parse_label),
        Flag("--load", "Load the image into the engine's image store"),
        Flag("--metadata-file string", "Write the build's result as JSON to the file"),
        Flag("--network string", "Networking mode of the RUN instructions", default="default"),
        Flag("--no-cache", "Do not use cache when building the image"),
        Flag("--no-cache-filter strings", "Do not use cache for these stages"),
        Flag("-o, --output list", "Output destination (type=local|tar|oci|docker|image,dest=PATH)"),
        Flag("--platform string", "Platform of the image, such as linux/amd64"),
        Flag("--policy list", "Build policies: only disabled=true", hidden=True),
        Flag("--progress string", "Display: auto, plain, tty, rawjson or quiet", default="auto"),
        Flag("--pull", "Always attempt to pull a newer version of the image"),
        Flag("--provenance string", "The same as --attest=type=provenance"),
        Flag("--push", "Push the image to its registry"),
        Flag("-q, --quiet", "Print only the image ID on success"),
        Flag("--resource list", "Limits of RUN instructions (memory=2g, cpu-quota=50000)"),
        Flag("--rm", "Remove intermediate containers after success", default=True),
        Flag("--sbom string", "The same as --attest=type=sbom"),
        Flag("--secret list", "Secret for RUN --mount (id=NAME[,src=PATH|,env=VARIABLE])"),
        Flag("--security-opt strings", "Security options"),
        Flag("--shm-size bytes", 'Size of "/dev/shm"'),
        Flag("--squash", "Squash newly built layers into one", hidden=True),
        Flag("--ssh list", "Agent or keys for RUN --mount (default|NAME[=SOCKET|KEY])"),
        Flag("-t, --tag list", "Name and optionally a tag (name:tag)", check=_check_tag),
        Flag("--target string", "Set the target build stage to build."),
        Flag("--ulimit ulimit", "Ulimit options", check=checks.parse_ulimit),
    ),
    min_args=1,
    max_args=1,
)
