# ruff: noqa: INP001 - the build loads it by its path
"""Give a build its version, and write that and the commit into the package (hatchling's hooks).

The commit with the tag vRELEASE is built as RELEASE. Any other is RELEASE.devTIME+gCOMMIT, where
TIME is the commit's own: builds then sort by their source, whenever they were made.
"""

import runpy
import subprocess
import tempfile
import time
from pathlib import Path

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

ROOT = Path(__file__).parents[1]
STAMP = "src/sampan/build.txt"


def _ask_git(*words: str) -> str:
    command = ["git", "-c", f"safe.directory={ROOT}", "-C", ROOT, *words]
    return subprocess.check_output(command, text=True)


def find_build() -> tuple[str, str]:
    """Return the version and the commit of a checkout, of git's archive of one, or of an sdist."""
    if (ROOT / STAMP).exists():
        version, commit = (ROOT / STAMP).read_text().split()
        return version, commit
    release = runpy.run_path(str(ROOT / "src/sampan/lib/release.py"))["RELEASE"]
    facts, changed = (ROOT / "packaging/commit.txt").read_text(), ""
    if (ROOT / ".git").exists():
        facts = _ask_git("log", "-1", "--format=%H %ct %D")
        changed = ".changed" if _ask_git("status", "--porcelain", "--untracked-files=no") else ""
    elif facts.startswith("$Format"):  # a plain copy of a checkout's files
        return f"{release}.dev0", "unknown"
    commit, seconds, *names = facts.replace(",", "").split()
    if f"v{release}" in names and not changed:
        return release, commit
    moment = time.strftime("%Y%m%d%H%M%S", time.gmtime(int(seconds)))
    return f"{release}.dev{moment}+g{commit[:7]}{changed}", commit


class VersionHook(MetadataHookInterface):
    def update(self, metadata: dict[str, str]) -> None:
        metadata["version"] = find_build()[0]


class StampHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, dict[str, str]]) -> None:
        if version != "editable" and not (ROOT / STAMP).exists():
            self._folder = tempfile.TemporaryDirectory()  # removes itself
            stamp = Path(self._folder.name, "build.txt")
            stamp.write_text(" ".join(find_build()) + "\n")
            place = STAMP if self.target_name == "sdist" else STAMP.removeprefix("src/")
            build_data["force_include"][str(stamp)] = place
