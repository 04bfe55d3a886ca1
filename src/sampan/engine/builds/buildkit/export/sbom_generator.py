"""SBOM generation with a custom scanner image: `--sbom generator=IMAGE`.

The image's program gets the files of the result, read-only, and writes in-toto statements:

    BUILDKIT_SCAN_SOURCE=/run/src/core/sbom      BUILDKIT_SCAN_DESTINATION=/run/out/
    BUILDKIT_SCAN_NAME=value                     for all other options of the attestation

The protocol is docs/attestations/sbom-protocol.md of BuildKit. Scans of the context and of other
stages aren't requested.
"""

import os
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path

import msgspec

from sampan.builder.dockerfile.run_mounts import MountKind, RunMount
from sampan.builder.executor import ExecStep
from sampan.builder.lower.stage import DEFAULT_PATH, parse_environment
from sampan.builder.ops.exec import RunFailed, make_mount_points
from sampan.builder.ops.tools import StepTools
from sampan.builder.results import ImageState
from sampan.builder.step_mounts import PlannedMount
from sampan.engine.builds.buildkit.build_call import BuildCall
from sampan.engine.builds.buildkit.export.attestations import (
    SBOM_TYPE,
    AttestationOptions,
    GeneratedSbom,
)
from sampan.engine.builds.buildkit.failures import make_failure
from sampan.engine.builds.buildkit.jobs import BuildJobs
from sampan.engine.builds.buildkit.vertices import VertexProgress
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.ids import random_id
from sampan.linux.beneath import open_regular_beneath
from sampan.oci.digest import Digest
from sampan.store.images import Image
from sampan.wire.containers import HostSettings

_SOURCE = "/run/src/core/sbom"
_DESTINATION = "/run/out"
_CORE_SCAN_NAME = "sbom"  # the name of the scan of the result itself
_SCAN_SUFFIX = ".spdx.json"
_MAX_SCAN_BYTES = 40 << 20  # BuildKit's
_MOUNTS = (
    PlannedMount(RunMount(target=_SOURCE), source=1),
    PlannedMount(RunMount(target=_DESTINATION, readonly=False)),
    PlannedMount(RunMount(kind=MountKind.TMPFS, target="/tmp", readonly=False)),  # noqa: S108
)


class InvalidSbomScan(InvalidArgument):
    def __init__(self, generator: str, reason: str) -> None:
        super().__init__(f"{generator} is not an SBOM generator: {reason}")


class _Statement(msgspec.Struct):
    predicateType: str = ""
    predicate: msgspec.Raw = msgspec.Raw(b"null")
    subject: list[msgspec.Raw] | None = None


async def run_generator(
    jobs: BuildJobs,
    options: AttestationOptions,
    images: Iterable[Image],
    call: BuildCall,
    host: HostSettings,
) -> Mapping[Digest, tuple[GeneratedSbom, ...]]:
    """Run the generator on each image; return the scans by image id. Raises CallFailed."""
    documents = {}
    for image in images:
        name = f"[{image.spec.platform}] generating sbom using {options.generator}"
        try:
            with call.vertices.start_vertex(name) as vertex:
                async with jobs.open(call) as job:
                    generator = await job.resolve_image(options.generator)
                    tools, _ = await job.open_steps(host)
                    documents[image.id] = await _scan_image(
                        tools, generator, image, options, vertex
                    )
        except SampanError as error:
            raise make_failure(error) from error
    return documents


async def _scan_image(
    tools: StepTools,
    generator: Image,
    image: Image,
    options: AttestationOptions,
    vertex: VertexProgress,
) -> tuple[GeneratedSbom, ...]:
    """Run the generator with the image's files mounted, and return the scans that it wrote.

    Its output goes to `vertex`. Raises RunFailed for a nonzero exit status, and InvalidSbomScan.
    """
    config = generator.spec.config
    argv = (*(config.Entrypoint or ()), *(config.Cmd or ()))
    if not argv:
        raise InvalidSbomScan(options.generator, "it has no command")
    inputs = (ImageState(generator), ImageState(image))
    async with (
        tools.step_mounts.prepare(_MOUNTS, inputs) as prepared,
        tools.workspaces.writable(ImageState(generator), as_rootfs=True) as workspace,
    ):
        await tools.workers.run(make_mount_points, workspace, prepared.mounts)
        step = ExecStep(
            id=random_id(),
            rootfs=workspace.path,
            argv=argv,
            env={
                "PATH": DEFAULT_PATH,
                **parse_environment(config),
                "BUILDKIT_SCAN_DESTINATION": f"{_DESTINATION}/",
                "BUILDKIT_SCAN_SOURCE": _SOURCE,
                **{f"BUILDKIT_SCAN_{name}": value for name, value in options.parameters.items()},
            },
            cwd=config.WorkingDir or "/",
            user=config.User,
            mounts=tuple(prepared.mounts),
        )
        code = await tools.session.run(step, partial(_show_output, vertex))
        if code:
            raise RunFailed(argv, code)
        output_dir = next(mount.source for mount in prepared.mounts if mount.target == _DESTINATION)
        assert output_dir is not None
        return await tools.workers.run(_read_scans, output_dir, options.generator)


async def _show_output(vertex: VertexProgress, data: bytes, is_stderr: bool) -> None:
    vertex.output(data, is_stderr=is_stderr)


def _read_scans(directory: Path, generator: str) -> tuple[GeneratedSbom, ...]:
    """Read the scans in a directory, that of the build result first.

    Raises InvalidSbomScan if there is none, or one is invalid.
    """
    names = [path.name for path in directory.iterdir()]
    names.sort(key=lambda name: (name.partition(".")[0] != _CORE_SCAN_NAME, name))
    if not names:
        raise InvalidSbomScan(generator, "it wrote no scan result")
    return tuple(_read_scan(directory, name, generator) for name in names)


def _read_scan(directory: Path, name: str, generator: str) -> GeneratedSbom:
    """Read and validate an untrusted scan result.

    Symlinks cannot escape `directory`. Raises InvalidSbomScan unless it is a regular `.spdx.json`
    file of at most 40 MiB, with an in-toto SPDX statement that has no subjects.
    """
    # The name is used for an exported file, next to provenance.json.
    if not name.endswith(_SCAN_SUFFIX):
        raise InvalidSbomScan(generator, f"{name} doesn't end with {_SCAN_SUFFIX}")
    try:
        fd = open_regular_beneath(directory, name)
    except OSError as error:
        raise InvalidSbomScan(generator, f"{name} is not a regular file") from error
    with os.fdopen(fd, "rb") as file:
        text = file.read(_MAX_SCAN_BYTES + 1)
    if len(text) > _MAX_SCAN_BYTES:
        raise InvalidSbomScan(generator, f"{name} exceeds {_MAX_SCAN_BYTES} bytes")
    try:
        statement = msgspec.json.decode(text, type=_Statement)
        predicate = msgspec.json.decode(statement.predicate)
    except msgspec.MsgspecError as error:
        raise InvalidSbomScan(generator, f"{name} is not an in-toto statement: {error}") from error
    if statement.predicateType != SBOM_TYPE:
        raise InvalidSbomScan(generator, f"{name} is of type {statement.predicateType!r}")
    if statement.subject:
        raise InvalidSbomScan(generator, f"{name} has subjects of its own, which are not supported")
    return GeneratedSbom(name, predicate)
