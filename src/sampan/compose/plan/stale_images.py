"""Warn when `up` uses an image whose source files were modified after it was built.

Only the Dockerfile and the files that it copies count. Files that reach the containers without a
build do not: the sources of bind mounts, and the project's Compose and environment files.
"""

import posixpath
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from sampan.builder.dockerfile.instructions import CopyInstruction
from sampan.builder.dockerfile.stages import parse_dockerfile
from sampan.client.buildkit.localtree import LocalTree
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import ObservedImage
from sampan.errors import SampanError
from sampan.lib.go.gotime import parse_ns
from sampan.lib.tar.reader import TarKind

_MAX_FILES = 5000  # so that a large build context does not slow down `up`


def find_stale_warning(project: Project, service: ComposeService, image: ObservedImage) -> str:
    """Return a warning that names a file which is newer than the service's image, or "".

    Compares with the time when the image was last tagged. Modification times in the future are
    ignored, and any error gives "".
    """
    try:
        # A fully cached build keeps the image's creation time, but tags the image again.
        built_ns = parse_ns(image.pulled)
        if built_ns <= 0:  # it was not built on this engine
            return ""
        for name, modified_ns in _list_sources(project, service):
            if built_ns < modified_ns <= time.time_ns() and name.isprintable():
                return (
                    f'service "{service.name}": {name} was modified after the image was built. '
                    "To rebuild the image, add --build"
                )
    except (
        OSError,
        ValueError,
        SampanError,
    ):  # a remote context, or an error for a build to report
        return ""
    return ""


def _list_sources(project: Project, service: ComposeService) -> Iterator[tuple[str, int]]:
    """Yield the names and modification times of the files from which the image is built.

    The Dockerfile comes first, unless it is inline. Ignored and exempt paths are skipped. Reads at
    most `_MAX_FILES` entries of the build context.
    """
    build = service.build
    assert build is not None
    context = Path(build.context)
    dockerfile = context / (build.dockerfile or "Dockerfile")
    if not build.dockerfile_inline:
        yield dockerfile.name, dockerfile.stat().st_mtime_ns
    copied = _list_copy_sources(
        build.dockerfile_inline or dockerfile.read_text("utf-8"), build.target
    )
    exempt = _list_exempt_paths(project, service, context)
    if not copied or any(map(context.is_relative_to, exempt)):
        return
    ignored = [*_read_ignore_patterns(context, dockerfile), ".git"]
    ignored += [posixpath.relpath(path, context) for path in exempt if path.is_relative_to(context)]
    tree = LocalTree(build.context, exclude=ignored, include=copied)
    for entry in islice(tree.iter_entries(), _MAX_FILES):
        if entry.kind is TarKind.REGULAR:
            yield entry.name, (context / entry.name).stat().st_mtime_ns


def _list_copy_sources(text: str, target: str) -> list[str]:
    """Return the paths and patterns that the target's stages copy from the build context."""
    dockerfile = parse_dockerfile(text)
    bases = [stage.base.base for stage in dockerfile.stages]
    sources: list[str] = []
    for stage in dockerfile.list_required_stages(dockerfile.resolve_target(target), bases):
        for instruction in stage.instructions:
            if isinstance(instruction, CopyInstruction) and not instruction.from_stage:
                sources += instruction.sources
    return sources


def _list_exempt_paths(project: Project, service: ComposeService, context: Path) -> list[Path]:
    """Return the Compose files, environment files and bind mount sources, which need no rebuild.

    Another service's mount is not exempt if it contains the whole build context.
    """
    paths = [Path(file) for file in project.files]
    paths += [project.working_dir / file for file in (".env", *project.env_files)]
    for other in project.get_all_services().values():
        sources = [Path(volume.source) for volume in other.volumes if volume.type == "bind"]
        if other.name != service.name:  # such as a database's directory, but not the whole context
            sources = [source for source in sources if not context.is_relative_to(source)]
        paths += sources
    return paths


def _read_ignore_patterns(context: Path, dockerfile: Path) -> list[str]:
    """Return the lines of `DOCKERFILE.dockerignore`, else of `.dockerignore`, else []."""
    for path in (Path(f"{dockerfile}.dockerignore"), context / ".dockerignore"):
        if path.is_file():
            return path.read_text("utf-8").splitlines()
    return []
