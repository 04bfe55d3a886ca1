"""Find the files that a container depends on without mounting them: its project's and its site's.

`sampan compose` records in a label the files that it has read. Other clients list only the Compose
files, so those are searched for references to more files. The functions block.
"""

# ruff: noqa: PTH113, PTH114 - unlike those of pathlib, these tests never raise

import glob
import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.engine.containers.kinds import PROJECT_LABEL
from sampan.lib.text.textfile import NotText, decode_text
from sampan.linux.beneath import follow_links
from sampan.wire.extensions.domain_names import (
    normalize_hostname,
    normalize_hostnames,
    parse_domains,
)
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_REDIRECT

_VARIABLE = re.compile(r"\$\{[^}]*\}|\$\w+")
_WORD = re.compile(r"[\w./@+\0-]+")  # a NUL stands for a variable
_COMPOSE_KEYS = re.compile(r"""(?m)^[{\s]*["']?(services|include)["']?\s*:|"services"\s*:""")
_MAX_FILE_BYTES = 1 << 22


def _is_inside(path: str, directories: Iterable[str]) -> bool:
    return any(map(Path(path).is_relative_to, directories))


def list_compose_files(labels: Mapping[str, str]) -> list[str]:
    """Return the absolute paths of the container's Compose files, whether they exist or not."""
    files = labels.get(f"{PROJECT_LABEL}.config_files", "").split(",")
    return [file for file in files if file.startswith("/")]


class ProjectFileFinder:
    """Finds the files of Compose projects.

    A container may have written a file in a `written` directory, so such a file may reference only
    files of its own project.
    """

    def __init__(self, written: Collection[str]) -> None:
        self._written = written
        self._searched: dict[tuple[str, str], set[str]] = {}

    def list_files(self, directory: str, labels: Mapping[str, str]) -> list[str]:
        """Return, sorted, the existing files from which a container of a project was made.

        These are its Compose, environment and recorded files, and what the Compose files reference
        relative to `directory`. Searches are cached.
        """
        files = set(labels.get(f"{PROJECT_LABEL}.environment_file", "").split(","))
        with suppress(msgspec.DecodeError):
            recorded = labels.get(f"{PROJECT_LABEL}.sampan_files", "[]")
            files |= msgspec.json.decode(recorded, type=set[str])
        for file in list_compose_files(labels):
            if (file, directory) not in self._searched:
                self._searched[file, directory] = self._search(file, directory)
            files |= self._searched[file, directory]
        return sorted(file for file in files if file.startswith("/") and os.path.isfile(file))

    def _search(self, root_file: str, project: str) -> set[str]:
        """Return a Compose file, and the files that it references, recursively.

        Only YAML files that look like Compose files are searched further. A file that containers
        can write to contributes only paths inside `project`.
        """
        files = {root_file}
        pending = [(root_file, project)]
        while pending:
            file, directory = pending.pop()
            text = _read_text(file)
            if file != root_file and not _COMPOSE_KEYS.search(text):
                continue
            referenced = _list_referenced_files(text, directory) - files if text else set()
            if _is_inside(os.path.realpath(file), self._written):
                referenced = {path for path in referenced if _is_inside(path, [project])}
            files |= referenced
            others = [path for path in referenced if path.endswith((".yaml", ".yml"))]
            pending += [(path, str(Path(path).parent)) for path in others]
        return files


def _read_text(file: str) -> str:
    """Return the file's text; "" if it is unreadable, too large or not a regular file."""
    with suppress(OSError, NotText):  # the backup reports a file that it can't read
        if os.path.isfile(file) and Path(file).stat().st_size <= _MAX_FILE_BYTES:
            content = Path(file).read_bytes()
            with suppress(NotText):
                return decode_text(content)
            return content.decode(errors="replace")
    return ""


def _list_referenced_files(text: str, directory: str) -> set[str]:
    """Return `.env` and the files that the text mentions, if they exist.

    Variables match any value, but only in names of environment or YAML files. An absolute path
    counts only inside `directory`, or if it ends in `.env`.
    """
    referenced = set()
    for word in {".env", *_WORD.findall(_VARIABLE.sub("\0", text))}:
        if word.startswith("/") and not (word.endswith(".env") or _is_inside(word, [directory])):
            continue  # it is a path in a container
        path = os.path.normpath(f"{directory}/{word}" if word[0] != "/" else word)
        if "\0" not in word:
            referenced.add(path)
        elif re.search(r"env|\.ya?ml$", word):
            pattern = re.sub("\0+", "*", glob.escape(path))
            referenced.update(glob.glob(pattern))  # noqa: PTH207 - the pattern is absolute
    return set(filter(os.path.isfile, referenced))


def find_escaping_symlink(name: str, directories: Iterable[str]) -> str:
    """Return a symlink in the path that is inside one of the directories and escapes it, or ""."""
    links = []

    def read_link(parts: list[str]) -> str | None:
        path = Path("/", *parts)
        if not os.path.islink(path):
            return None
        links.append(str(path))
        return str(path.readlink())

    with suppress(OSError):  # a loop, or a symlink that has just gone
        follow_links(name, read_link)
    resolved = os.path.realpath(name)
    escaped = [directory for directory in directories if not _is_inside(resolved, [directory])]
    return next((link for link in links if _is_inside(link, escaped)), "")


def list_site_files(directory: str) -> list[str]:
    """Return the sorted names in the domains' directory; [] if it is unset or missing."""
    try:
        return sorted(path.name for path in Path(directory).iterdir()) if directory else []
    except (FileNotFoundError, NotADirectoryError):
        return []


def is_site_file(name: str, labels: Mapping[str, str]) -> bool:
    """Return whether a file's name, without its extension, is a served or redirected domain.

    Returns False if the labels are invalid.
    """
    try:
        served = [host for host, _ in parse_domains(labels.get(DOMAIN, ""))]
        redirected = normalize_hostnames(labels.get(DOMAIN_REDIRECT, "")).split(",")
        return normalize_hostname(name.rpartition(".")[0]) in served + redirected
    except ValueError:
        return False
