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
from sampan.compose.load.canonical import LongSyntaxExpander, drop_empty_dns, set_defaults
from sampan.compose.load.checks import check_tree
from sampan.compose.load.errors import BadKey, ComposeError, FileMissing
from sampan.compose.load.extends import ServicesFile, apply_extends, apply_resets
from sampan.compose.load.files import reject_remote
from sampan.compose.load.include import IncludeEntry, apply_include
from sampan.compose.load.interpolate import interpolate
from sampan.compose.load.merge import drop_redefined, merge
from sampan.compose.load.paths import PathResolver
from sampan.compose.load.template import limit_expansion
from sampan.compose.load.text import decode_yaml_text
from sampan.compose.load.yamltree import YamlDocument, read_documents
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord

_MAX_HINTS = 5
MAX_FILE_BYTES = 16 * 2**20


class LoadDiagnostics:
    """The documents read so far and their warnings, each once, in order."""

    def __init__(self) -> None:
        self.version = ""  # the obsolete key `version`, which stacks still use
        self.included_contents: dict[tuple[str, str], str] = {}  # included secrets and configs
        self.files: set[str] = set()  # the Compose files and env files that were read
        self._documents: list[YamlDocument] = []
        self._warnings: dict[str, None] = {}

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(self._warnings)

    def add_document(self, document: YamlDocument) -> None:
        """Remember a loaded document, so that errors can be traced to its lines."""
        self._documents.append(document)

    def warn(self, text: str) -> None:
        """Record a warning, unless the same text is recorded already."""
        self._warnings.setdefault(text)

    def locate_error(self, error: BadKey, prefix: str = "", file: str = "") -> ComposeError:
        """Return the error with its file and line, from the last document that matches best.

        The first few warnings become its hint, because a variable that isn't set is often the
        cause.
        """
        located_error = self._locate(error, prefix, file)
        hints = self.warnings[:_MAX_HINTS]
        omitted = len(self._warnings) - len(hints)
        located_error.hint = "\n".join(
            (*hints, *([f"... and {omitted} more warnings"] if omitted else ()))
        )
        return located_error

    def _locate(self, error: BadKey, prefix: str, file: str) -> ComposeError:
        """Return the error with the file and line of the bad key, or of its nearest parent.

        Searches the latest documents first, only those of `file` if it is given. Without a match,
        uses `file` or the last document's file, with no line.
        """
        for length in range(len(error.path), 0, -1):
            start = error.path[:length]
            for document in reversed(self._documents):
                if start in document.lines_by_path and file in ("", document.file):
                    return error.with_location(document.file, document.lines_by_path[start], prefix)
        last = self._documents[-1].file if self._documents else ""
        return error.with_location(file or last, 0, prefix)


class TreeOptions(LightRecord, frozen=True, kw_only=True):
    interpolate: bool = True
    resolve_paths: bool = True
    stdin: str = ""
    home: str = ""  # what ~ means


class TreeLoader:
    """Loads and merges Compose files, caching their documents and `extends` bases."""

    def __init__(self, options: TreeOptions, diagnostics: LoadDiagnostics) -> None:
        self._options = options
        self._diagnostics = diagnostics
        self._bases: dict[str, ServicesFile] = {}
        self._documents_by_file: dict[str, list[YamlDocument]] = {}
        self._root = ""

    def load(
        self,
        files: tuple[str, ...],
        directory: FilePath,
        environment: Mapping[str, str],
        chain: tuple[str, ...] = (),
    ) -> dict[str, Any]:
        """Load and merge the files. `chain` lists the files that include them.

        Raises ComposeError for invalid content, and FileMissing for a missing file.
        """
        self._root = self._root or str(directory)
        tree: dict[str, Any] = {}
        for file in files:
            for document in self._register_documents(file):
                try:
                    tree = self._merge_document(tree, document, directory, environment, chain)
                except BadKey as error:
                    raise self._diagnostics.locate_error(error) from error
        try:
            set_defaults(tree)
            check_tree(tree)
            if chain or self._options.resolve_paths:
                PathResolver(self._get_path_base(directory), self._options.home).resolve(tree)
        except BadKey as error:
            raise self._diagnostics.locate_error(error) from error
        return tree

    def _get_path_base(self, directory: FilePath) -> str:
        """Return `directory` as a base path; project-relative unless `resolve_paths` is set."""
        if self._options.resolve_paths:
            return str(directory)
        return os.path.relpath(directory, self._root)

    def _register_documents(self, file: str) -> list[YamlDocument]:
        """Return a file's YAML documents, and register them for locating errors."""
        documents = self.get_documents(file)
        self._diagnostics.files.add(file)
        for document in documents:
            self._diagnostics.add_document(document)
        return documents

    def get_documents(self, file: str) -> list[YamlDocument]:
        """Return a file's YAML documents, which are read once and must not be changed."""
        if file not in self._documents_by_file:
            self._documents_by_file[file] = list(read_documents(self.read_text(file), file))
        return self._documents_by_file[file]

    def read_text(self, file: str) -> str:
        """Read a Compose file's text, or stdin's for "-".

        Raises FileMissing, or InvalidArgument if the file is unreadable, not text or over 16 MiB.
        """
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
        return decode_yaml_text(content, file)

    def _interpolate_document(
        self, document: YamlDocument, environment: Mapping[str, str]
    ) -> tuple[dict[str, Any], bool]:
        """Return an interpolated, validated copy of the tree, and whether it has duplicate items.

        An empty document gives {}. Interpolates only if the options say so. Raises ComposeError.
        """
        tree: Any = document.tree
        if tree is None:
            return {}, False
        if not isinstance(tree, dict):
            raise BadKey((), f"{document.file}: top-level object must be a mapping", omit_path=True)
        if self._options.interpolate:
            tree = interpolate(tree, limit_expansion(environment.get), self._diagnostics.warn)
        else:
            tree = copy.deepcopy(tree)
        # Merging drops duplicates.
        has_duplicates = self._validate(tree, document, allow_duplicates=True)
        return tree, has_duplicates

    def _validate(
        self, tree: Any, document: YamlDocument, *, allow_duplicates: bool = False
    ) -> bool:
        """Validate a tree against the schema; return whether duplicates were tolerated.

        Raises ComposeError with the file and line.
        """
        try:
            return schema.validate(tree, allow_duplicates=allow_duplicates)
        except BadKey as error:
            raise self._diagnostics.locate_error(error, f"validating {document.file}: ") from error

    def _merge_document(
        self,
        tree: dict[str, Any],
        document: YamlDocument,
        directory: FilePath,
        environment: Mapping[str, str],
        chain: tuple[str, ...],
    ) -> dict[str, Any]:
        """Merge one document, with its `extends` and `include`, over `tree`; return the result.

        Changes `tree`, applying the document's resets first. The result is validated and canonical.
        A `version` key is removed and recorded, with a warning.
        """
        interpolated, has_duplicates = self._interpolate_document(document, environment)
        is_standalone = not (
            tree or has_duplicates or "include" in interpolated or _has_extends(interpolated)
        )
        resets = tuple(document.resets)
        self._extend(interpolated, document, directory, environment)
        apply_resets(tree, resets)
        chain = (*chain, document.file)
        apply_include(
            interpolated,
            directory,
            environment,
            chain,
            lambda included: self._load_included(included, chain),
        )
        merged: dict[str, Any] = drop_redefined(merge(tree, interpolated))
        if not is_standalone:  # otherwise the merged tree equals the validated document
            self._validate(merged, document)
        if "version" in merged:
            self._diagnostics.version = str(merged.pop("version"))
            self._diagnostics.warn(
                f"{document.file}: the attribute `version` is obsolete, it will be ignored, "
                "please remove it to avoid potential confusion"
            )
        return self._make_canonical(merged)

    def _make_canonical(self, tree: dict[str, Any]) -> dict[str, Any]:
        """Expand a tree's short syntax in place, and drop empty `dns` and redefined entries.

        Records the expander's warnings. Without interpolation, unparsable values are left
        unchanged.
        """
        expander = LongSyntaxExpander(lenient=not self._options.interpolate)
        tree = expander.expand(tree)
        for warning in expander.warnings:
            self._diagnostics.warn(warning)
        drop_empty_dns(tree)
        canonical: dict[str, Any] = drop_redefined(tree)
        return canonical

    def _load_included(self, included: IncludeEntry, chain: tuple[str, ...]) -> dict[str, Any]:
        """Load an included project, and record its own values for its secrets and configs."""
        self._diagnostics.files.update(included.env_files)
        tree = self.load(included.files, included.directory, included.environment, chain)
        for kind in ("secrets", "configs"):
            for name, value in (tree.get(kind) or {}).items():
                variable = str((value or {}).get("environment"))
                if variable in included.environment:
                    self._diagnostics.included_contents.setdefault(
                        (kind, name), included.environment[variable]
                    )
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
            raise BadKey(("services",), "services must be a mapping", omit_path=True)
        current = ServicesFile(document.file, services, tuple(document.resets))
        apply_extends(current, lambda file: self._load_base(file, directory, environment))

    def _load_base(
        self, file: str, directory: FilePath, environment: Mapping[str, str]
    ) -> ServicesFile:
        """Load the services of a file that another one extends: canonical, with resolved paths.

        The result is cached by path. Raises FileMissing, Unsupported for a remote file, and BadKey
        if it has no services.
        """
        reject_remote(file)
        path = str(directory / file)
        if path not in self._bases:
            tree: dict[str, Any] = {}
            resets: list[Any] = []
            for document in self._register_documents(path):
                interpolated, _ = self._interpolate_document(document, environment)
                apply_resets(tree, tuple(document.resets))
                resets += document.resets
                tree = self._make_canonical(drop_redefined(merge(tree, interpolated)))
            services = tree.get("services")
            if not isinstance(services, dict):
                problem = f"cannot extend a service of {path}: no services section"
                raise BadKey(("services",), problem, omit_path=True)
            PathResolver(self._get_path_base(FilePath(path).parent), self._options.home).resolve(
                tree
            )
            self._bases[path] = ServicesFile(path, services, tuple(resets))
        return self._bases[path]


def _has_extends(tree: dict[str, Any]) -> bool:
    services = tree.get("services") or {}
    return any("extends" in service for service in services.values() if isinstance(service, dict))
