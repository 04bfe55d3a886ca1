"""The images that the applications are built on, cached in .cache/offline.

`packages/NAME/Dockerfile` installs an application's packages, which takes minutes and needs the
package registries. The engine under test has no internet access, so a separate engine builds these
images once. The releases in `projects/` add only small files to them.
"""

import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from acceptance.public import CACHE, OFFLINE_IMAGES, make_images
from integration.harness import running_engine

_PACKAGES = Path(__file__).with_name("packages")
_GITEA_VERSIONS = ("1.25.4", "1.25.5")
_BUILD_TIMEOUT_S = 3600


def ensure_archive(application):
    """Return an archive with the application's packages image and its database images."""
    recipe = _PACKAGES / application.name / "Dockerfile"
    sources = [recipe, OFFLINE_IMAGES]
    for server in application.servers:
        sources += sorted((OFFLINE_IMAGES.with_name("offline") / server).iterdir())
    key = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:12]
    archive = CACHE / f"apps-{application.name}-{key}.tar"
    if not archive.exists():
        _build_archive(application, recipe, archive)
    return archive


def _build_archive(application, recipe, archive):
    image = f"{application.name}-packages"
    with running_engine(busybox=False) as engine, tempfile.TemporaryDirectory() as scratch:
        make_images(engine, "debian", *application.servers)
        engine.sampan("tag", "debian", "sampan-offline-base")
        context = Path(scratch, "context")
        context.mkdir()
        shutil.copy(recipe, context)
        if application.name == "gitea":
            _install_gitea(Path(scratch, "micromamba"), context)
        images = {
            f"{image}:{suite}": ["--build-arg", f"SUITE={suite}"] for suite in application.suites
        }
        images = images or {image: []}
        for name, flags in images.items():
            engine.sampan("build", "-t", name, *flags, context, timeout=_BUILD_TIMEOUT_S)
        partial = archive.with_suffix(f".{engine.tag}")
        engine.sampan(
            "save", "-o", partial, *images, *application.servers, timeout=_BUILD_TIMEOUT_S
        )
        partial.rename(archive)


def _install_gitea(micromamba_root, context):
    assert shutil.which("micromamba"), "Gitea comes from conda-forge: install micromamba"
    for version in _GITEA_VERSIONS:
        command = ["micromamba", "create", "--yes", "--quiet", "--no-deps", "-c", "conda-forge"]
        locations = ["--root-prefix", micromamba_root, "--prefix", context / version]
        subprocess.run([*command, *locations, f"gitea={version}"], check=True)
