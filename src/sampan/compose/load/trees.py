"""Loads Compose files into one canonical tree: every step from reading up to normalisation.

for each document of each file:
  read, interpolate, extends, !reset, include, merge, unique, schema, canonical, unique
then, for the result: defaults, checks, paths
"""

import copy
import os.path
from collections.abc import Mapping
from pathlib import Path as FilePath
from typing import Any

from sampan.compose.load import schema
from sampan.compose.load.canonical import Canonical, drop_empty, set_defaults
from sampan.compose.load.checks import check_tree
from sampan.compose.load.extends import Base, apply_extends, reset
from sampan.compose.load.failures import BadKey, ComposeError, FileMissing
from sampan.compose.load.files import refuse_remote
from sampan.compose.load.include import Included, apply_include
from sampan.compose.load.interpolate import interpolate
from sampan.compose.load.merge import drop_redefined, merge
from sampan.compose.load.paths import PathResolver
from sampan.compose.load.text import read_yaml_text
from sampan.compose.load.yamltree import YamlDocument, read_documents
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord

_MOST_HINTS = 5
MAX_FILE_BYTES = 16 * 2**20


class Notes:
    """The documents read so far and their warnings, each once, in order."""

    def __init__(self) -> None:
        self.version = ""  # the obsolete key `version`, which stacks still use
        self.contents: dict[tuple[str, str], str] = {}  # see TreeLoader._load_included
        self.files: set[str] = set()  # the Compose files and env files that were read
        self._documents: list[YamlDocument] = []
        self._warnings: dict[str, None] = {}

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(self._warnings)

    def add(self, document: YamlDocument) -> None:
        """Remember a loaded document, so that errors can be traced to its lines."""
        self._documents.append(document)

    def warn(self, text: str) -> None:
        """Record a warning, unless the same text is recorded already."""
        self._warnings.setdefault(text)

    def located(self, error: BadKey, prefix: str = "", file: str = "") -> ComposeError:
        """Return the error with its file and line, from the last document that matches best.

        The first few warnings become its hint, because a variable that isn't set is often the
        cause.
        """
        located_error = self._locate(error, prefix, file)
        shown = self.warnings[:_MOST_HINTS]
        more = len(self._warnings) - len(shown)
        located_error.hint = "\n".join(
            (*shown, *([f"... and {more} more warnings"] if more else ()))
        )
        return located_error

    def _locate(self, error: BadKey, prefix: str, file: str) -> ComposeError:
        """Attach the file and line of the bad key, or of its nearest parent, to the error."""
        for length in range(len(error.path), 0, -1):
            start = error.path[:length]
            for document in reversed(self._documents):
                if start in document.marks and file in ("", document.file):
                    return error.located(document.file, document.marks[start], prefix)
        last = self._documents[-1].file if self._documents else ""
        return error.located(file or last, 0, prefix)


class TreeOptions(LightRecord, frozen=True, kw_only=True):
    interpolate: bool = True
    resolve_paths: bool = True
    stdin: str = ""
    home: str = ""  # what ~ means


class TreeLoader:
    def __init__(self, options: TreeOptions, notes: Notes) -> None:
        self._options = options
        self._notes = notes
        self._bases: dict[str, Base] = {}
        self._read: dict[str, list[YamlDocument]] = {}
        self._root = ""

    def load(
        self,
        files: tuple[str, ...],
        directory: FilePath,
        environment: Mapping[str, str],
        trail: tuple[str, ...] = (),
    ) -> dict[str, Any]:
        """Load and merge the files. `chain` lists the files that include them.

        Raises ComposeError for invalid content, and FileMissing for a missing file.
        """
        self._root = self._root or str(directory)
        tree: dict[str, Any] = {}
        for file in files:
            for document in self._note_documents(file):
                try:
                    tree = self._add(tree, document, directory, environment, trail)
                except BadKey as error:
                    raise self._notes.located(error) from error
        try:
            set_defaults(tree)
            check_tree(tree)
            if trail or self._options.resolve_paths:
                PathResolver(self._get_path_base(directory), self._options.home).resolve(tree)
        except BadKey as error:
            raise self._notes.located(error) from error
        return tree

    def _get_path_base(self, directory: FilePath) -> str:
        """Return `directory` as a base path; project-relative unless `resolve_paths` is set."""
        if self._options.resolve_paths:
            return str(directory)
        return os.path.relpath(directory, self._root)

    def _note_documents(self, file: str) -> list[YamlDocument]:
        """Return a file's YAML documents, and register them for locating errors."""
        documents = self.documents(file)
        self._notes.files.add(file)
        for document in documents:
            self._notes.add(document)
        return documents

    def documents(self, file: str) -> list[YamlDocument]:
        """Return a file's YAML documents, which are read once and must not be changed."""
        if file not in self._read:
            self._read[file] = list(read_documents(self.text(file), file))
        return self._read[file]

    def text(self, file: str) -> str:
        """Read a Compose file's text, or stdin's for "-". Raises FileMissing, InvalidArgument."""
        if file == "-":
            return self._options.stdin
        try:
            with FilePath(file).open("rb") as stream:
                content = stream.read(MAX_FILE_BYTES + 1)
        except FileNotFoundError as error:
            raise FileMissing(f"open {file}: no such file or directory") from error
        except OSError as error:
            raise InvalidArgument(f"read {file}: {error.strerror}") from error
        if len(content) > MAX_FILE_BYTES:
            raise InvalidArgument(f"{file} is larger than {MAX_FILE_BYTES >> 20} MB")
        return read_yaml_text(content, file)

    def _interpolate_document(
        self, document: YamlDocument, environment: Mapping[str, str]
    ) -> tuple[dict[str, Any], bool]:
        """Return a checked copy of the document's tree, and whether its lists have equal items."""
        tree: Any = document.tree
        if tree is None:
            return {}, False
        if not isinstance(tree, dict):
            raise BadKey((), f"{document.file}: top-level object must be a mapping", whole=True)
        if self._options.interpolate:
            tree = interpolate(tree, environment.get, self._notes.warn)
        else:
            tree = copy.deepcopy(tree)
        equal = self._check(tree, document, duplicates=True)  # merging drops duplicates
        return tree, equal

    def _check(self, tree: Any, document: YamlDocument, *, duplicates: bool = False) -> bool:
        """Validate a tree against the schema; return whether duplicates were tolerated."""
        try:
            return schema.check(tree, duplicates=duplicates)
        except BadKey as error:
            raise self._notes.located(error, f"validating {document.file}: ") from error

    def _add(
        self,
        tree: dict[str, Any],
        document: YamlDocument,
        directory: FilePath,
        environment: Mapping[str, str],
        trail: tuple[str, ...],
    ) -> dict[str, Any]:
        """Merge one document, with its `extends` and `include`, over `tree`; return the result."""
        interpolated, equal = self._interpolate_document(document, environment)
        alone = not (tree or equal or "include" in interpolated or _has_extends(interpolated))
        resets = tuple(document.resets)
        self._extend(interpolated, document, directory, environment)
        reset(tree, resets)
        trail = (*trail, document.file)
        apply_include(
            interpolated,
            directory,
            environment,
            trail,
            lambda included: self._load_included(included, trail),
        )
        merged: dict[str, Any] = drop_redefined(merge(tree, interpolated))
        if not alone:  # otherwise the merged tree equals the validated document
            self._check(merged, document)
        if "version" in merged:
            self._notes.version = str(merged.pop("version"))
            self._notes.warn(
                f"{document.file}: the attribute `version` is obsolete, it will be ignored, "
                "please remove it to avoid potential confusion"
            )
        return self._make_canonical(merged)

    def _make_canonical(self, tree: dict[str, Any]) -> dict[str, Any]:
        """Expand a tree's short syntax, and drop empty and redefined entries."""
        run = Canonical(lenient=not self._options.interpolate)
        tree = run.below(tree)
        for warning in run.warnings:
            self._notes.warn(warning)
        drop_empty(tree)
        canonical: dict[str, Any] = drop_redefined(tree)
        return canonical

    def _load_included(self, included: Included, trail: tuple[str, ...]) -> dict[str, Any]:
        """Load an included project, and record its own values for its secrets and configs."""
        self._notes.files.update(included.env_files)
        tree = self.load(included.files, included.directory, included.environment, trail)
        for kind in ("secrets", "configs"):
            for name, value in (tree.get(kind) or {}).items():
                variable = str((value or {}).get("environment"))
                if variable in included.environment:
                    self._notes.contents.setdefault((kind, name), included.environment[variable])
        return tree

    def _extend(
        self,
        tree: dict[str, Any],
        document: YamlDocument,
        directory: FilePath,
        environment: Mapping[str, str],
    ) -> None:
        """Resolve the `extends` of the tree's services, in place."""
        services = tree.get("services")
        if services is None:
            return
        if not isinstance(services, dict):
            raise BadKey(("services",), "services must be a mapping", whole=True)
        here = Base(document.file, services, tuple(document.resets))
        apply_extends(here, lambda file: self._load_base(file, directory, environment))

    def _load_base(self, file: str, directory: FilePath, environment: Mapping[str, str]) -> Base:
        """Load the services of a file that another one extends: canonical, with absolute paths."""
        refuse_remote(file)
        place = str(directory / file)
        if place not in self._bases:
            tree: dict[str, Any] = {}
            resets: list[Any] = []
            for document in self._note_documents(place):
                interpolated, _ = self._interpolate_document(document, environment)
                reset(tree, tuple(document.resets))
                resets += document.resets
                tree = self._make_canonical(drop_redefined(merge(tree, interpolated)))
            services = tree.get("services")
            if not isinstance(services, dict):
                problem = f"cannot extend a service of {place}: no services section"
                raise BadKey(("services",), problem, whole=True)
            PathResolver(self._get_path_base(FilePath(place).parent), self._options.home).resolve(
                tree
            )
            self._bases[place] = Base(place, services, tuple(resets))
        return self._bases[place]


def _has_extends(tree: dict[str, Any]) -> bool:
    services = tree.get("services") or {}
    return any("extends" in service for service in services.values() if isinstance(service, dict))
