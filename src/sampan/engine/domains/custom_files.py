"""Read the administrator's files for domains, from the directory that the settings name.

    NAME.caddy           directives for the site of this name, in any spelling of the name
    ANY.crt, ANY.key     a certificate chain and its key, for all the names that it covers

A snippet may restrict access. So a file that seems meant for a site, but has a wrong name or
location, disables that site. Any other unused file is reported. A file whose content can't be
directives (PEM blocks, binary data) disables no site.

Caddy can't read root's files, so it gets copies. A copy is named by its content: a renewed file
changes the Caddyfile, and so causes a reload. All methods block.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from cryptography import x509

from sampan.engine.domains.sites import SiteFiles
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_atomic
from sampan.lib.text.textfile import NotText, decode_text
from sampan.wire.extensions.domain_names import normalize_hostname

_SNIPPET_SUFFIX = ".caddy"
_CHAIN_SUFFIX = ".crt"
_KEY_SUFFIX = ".key"
_TLS_FILE_SUFFIXES = (_CHAIN_SUFFIX, _KEY_SUFFIX, ".pem", ".cer")
_CERTIFICATE_SUFFIXES = (*_TLS_FILE_SUFFIXES, ".csr")
_PEM_BLOCK = re.compile(
    r"^-----BEGIN [A-Z0-9 ]+-----\s[^{}]*?^-----END [A-Z0-9 ]+-----", re.MULTILINE
)
# Comments, and the descriptions that OpenSSL writes around PEM blocks, with their indented details.
_PEM_ANNOTATION = re.compile(
    r"^(?:#.*|(?:subject|issuer) ?=.*|(?:Bag Attributes|Key Attributes|Certificate(?: Request)?:)"
    r".*(?:\n[ \t].*)*)",
    re.MULTILINE,
)
_CONTROL_CHARACTER = re.compile(r"[\x01-\x08\x0e-\x19]")  # not NUL, which UTF-32 text has
_INSPECTED_BYTES = 4 << 20
_MAX_DEPTH = 4  # maximum directory depth, since symlinks may form cycles
_IGNORED_SUFFIXES = ("~", "#", ".bak", ".old", ".orig", ".off", ".disabled")


class UnusableSnippet(InvalidArgument):
    """A site has a snippet, but the snippet is ambiguous, misplaced or unreadable."""


class CustomDomainFiles:
    """An index of the administrator's domain files, built once on creation."""

    def __init__(self, directory: Path, caddy_directory: Path) -> None:
        self._directory = directory
        self._caddy_directory = caddy_directory
        self._paths: list[Path] = []
        self._nested: list[Path] = []  # in subdirectories, where files are not used
        self._listing_error = ""
        self._is_missing = False
        try:
            for path in _list_files(directory, _MAX_DEPTH):
                (self._paths if path.parent == directory else self._nested).append(path)
        except FileNotFoundError:
            self._is_missing = True
        except OSError as error:
            self._listing_error = _format_read_error(directory, error)
        # These indexes keep a site's cost independent of the number of other sites' files.
        self._by_stem: dict[tuple[str, str], list[Path]] = defaultdict(list)  # and by suffix
        for path in self._paths:
            self._by_stem[_normalize_stem(path.stem), path.suffix.lower()].append(path)
        self._by_container: dict[str, set[Path]] = defaultdict(set)
        self._by_domain: dict[str, set[Path]] = defaultdict(set)
        for path in (*self._paths, *self._nested):
            self._index_intended_sites(path)
        self._names_by_chain: dict[Path, list[str]] = {}  # a chain's names and wildcards
        # The reverse; latest expiry last.
        self._chains_by_name: dict[str, list[Path]] = defaultdict(list)
        chains = {
            path: _load_leaf(path) for path in self._paths if path.suffix.lower() == _CHAIN_SUFFIX
        }
        readable = {path: leaf for path, leaf in chains.items() if leaf}
        for path in sorted(readable, key=lambda path: readable[path].not_valid_after_utc):
            self._names_by_chain[path] = _list_dns_names(readable[path])
            for name in self._names_by_chain[path]:
                self._chains_by_name[name].append(path)

    def _index_intended_sites(self, path: Path) -> None:
        """Record the containers and domains after which a file or its subdirectory is named.

        A whole Caddyfile is intended for every domain that it mentions. Certificate files are
        skipped.
        """
        suffix = path.suffix.lower()
        if suffix in _CERTIFICATE_SUFFIXES:
            return
        stems = set(path.relative_to(self._directory).parts[:-1])
        if suffix == _SNIPPET_SUFFIX:
            stems.add(path.stem)
        for stem in stems:
            self._by_container[stem.lower()].add(path)
        stems |= {path.name, path.stem, path.name.lower().rpartition(_SNIPPET_SUFFIX)[0]}
        if path.name.lower() == "caddyfile" and path.is_file():
            with suppress(InvalidArgument):
                stems.update(re.split(r"[\s,:/{]+", _read_text(path)))
        for stem in stems:
            self._by_domain[_normalize_stem(stem)].add(path)

    def read(self, name: str, containers: Collection[str], previous: SiteFiles | None) -> SiteFiles:
        """Return the files of the site `name`, and copy its certificate into Caddy's directory.

        `containers` are the names of the site's containers. Raises UnusableSnippet if the snippet
        is ambiguous, misplaced or unreadable, or if `previous` had one and the directory is gone.
        For an unusable certificate, raises UnusableSnippet if the site has a snippet, and
        InvalidArgument otherwise.
        """
        if self._is_missing and previous and previous.snippet:  # its disk may not be mounted
            raise UnusableSnippet(
                f"{self._directory} no longer exists: restore it, or create it again"
            )
        source = self._find_snippet(name)
        try:
            snippet = _read_text(source) if source else ""
        except InvalidArgument as error:
            raise UnusableSnippet(error.message) from error
        intended = set(self._by_domain[name])
        for container in containers:
            intended |= self._by_container[container]
        for path in sorted(intended):
            is_used = path == source or self._is_mentioned(path, snippet)
            if not is_used and _can_be_directives(path):
                expected = self._directory / f"{name}{_SNIPPET_SUFFIX}"
                raise UnusableSnippet(f"{path} is ignored: its directives belong in {expected}")
        try:
            chain = self._find_chain(name)
            copy = self.copy_pem(chain, self._find_key(chain)) if chain else ""
        except InvalidArgument as error:
            raise (UnusableSnippet if source else InvalidArgument)(error.message) from error
        return SiteFiles(snippet, copy, str(source or ""), str(chain or ""))

    def list_unused(self, names: Collection[str], mentions: str) -> list[str]:
        """Return the files that belong to none of the domains, and that `mentions` doesn't name.

        Only TLS files and possible snippets count, and no certificate files in subdirectories.
        """
        used: set[Path] = set()
        for name in names:
            used.update(self._list_snippets(name))
            for chain in self._list_chains(name):
                used.update((chain, self._find_key(chain)))
        nested = [path for path in self._nested if path.suffix.lower() not in _CERTIFICATE_SUFFIXES]
        unused = [
            path
            for path in (*self._paths, *nested)
            if path not in used
            and (path.suffix.lower() in _TLS_FILE_SUFFIXES or _can_be_directives(path))
        ]
        return [str(path) for path in unused if not self._is_mentioned(path, mentions)]

    def _is_mentioned(self, path: Path, text: str) -> bool:
        """Return whether a snippet names the file, or all of its subdirectory, as `import` does."""
        return str(path) in text or (path.parent != self._directory and f"{path.parent}/*" in text)

    def _list_snippets(self, name: str) -> list[Path]:
        """Return the top-level `.caddy` files that are named after the domain, in any spelling."""
        return self._by_stem[name, _SNIPPET_SUFFIX]

    def _find_snippet(self, name: str) -> Path | None:
        """Return a domain's snippet file. Raises UnusableSnippet if ambiguous or unlistable."""
        if self._listing_error:
            raise UnusableSnippet(self._listing_error)
        snippets = self._list_snippets(name)
        if len(snippets) > 1:
            raise UnusableSnippet(
                f"{snippets[0]} and {snippets[1]} are for the same domain: keep only one"
            )
        return snippets[0] if snippets else None

    def _list_chains(self, name: str) -> list[Path]:
        """Return the chains that cover the name: wildcard, then exact, each by rising expiry."""
        wildcard = f"*.{name.partition('.')[2]}"
        return self._chains_by_name[wildcard] + self._chains_by_name[name]

    def _find_chain(self, name: str) -> Path | None:
        """Return the best certificate chain that covers the domain, or None.

        A chain with a key file is preferred, then an exact name over a wildcard, then the latest
        expiry. Without any, raises InvalidArgument if a chain file named after the domain is
        invalid.
        """
        if chains := self._list_chains(name):
            # Certificate tools leave copies such as NAME.fullchain.crt, which have no key file.
            complete = [chain for chain in chains if self._list_keys(chain)]
            return (complete or chains)[-1]
        for path in self._by_stem[name, _CHAIN_SUFFIX]:
            if not self._names_by_chain.get(path):
                raise InvalidArgument(f"{path} is not a PEM certificate with domain names")
        return None

    def _list_keys(self, chain: Path) -> list[Path]:
        """Return the top-level `.key` files with the chain's stem, in any spelling."""
        return self._by_stem[_normalize_stem(chain.stem), _KEY_SUFFIX]

    def _find_key(self, chain: Path) -> Path:
        """Return the path of a chain's key file, which may not exist."""
        keys = self._list_keys(chain)
        exact = chain.with_suffix(_KEY_SUFFIX)
        return keys[0] if keys and exact not in keys else exact

    def copy_pem(self, *paths: Path) -> str:
        """Concatenate PEM files into `own/HASH.pem` in Caddy's directory; return that path.

        The path is relative, and an existing copy is reused. Raises InvalidArgument if a file is
        unreadable or not text.
        """
        return self.store_pem("\n".join(map(_read_text, paths)))

    def store_pem(self, text: str) -> str:
        """Ensure that `own/HASH.pem` in Caddy's directory has this text; return that path."""
        content = text.encode()
        name = f"own/{hashlib.sha256(content).hexdigest()[:32]}.pem"
        if not (self._caddy_directory / name).exists():
            write_atomic(self._caddy_directory / name, content, mode=0o644)
        return name

    def prune_copies(self, in_use: Collection[str]) -> None:
        """Delete the certificate copies in Caddy's directory, except those in `in_use`."""
        for path in (self._caddy_directory / "own").iterdir():
            if f"own/{path.name}" not in in_use:
                path.unlink()


def _list_files(directory: Path, depth: int) -> list[Path]:
    """Return the files, sorted, down to `depth` levels of subdirectories.

    Raises OSError. Hidden, backup and disabled files and directories are skipped.
    """
    files = []
    for path in sorted(filter(_is_in_use, directory.iterdir())):
        if not path.is_dir():
            files.append(path)
        elif depth:
            files += _list_files(path, depth - 1)
    return files


def _is_in_use(path: Path) -> bool:
    """Return whether a file is neither hidden, nor a backup copy, nor disabled."""
    return not path.name.startswith(".") and not path.name.lower().endswith(_IGNORED_SUFFIXES)


def _normalize_stem(stem: str) -> str:
    """Normalize a file stem as a domain; only lowercase it if it isn't a valid domain."""
    try:
        return normalize_hostname(stem)
    except ValueError:
        return stem.lower()


def _can_be_directives(path: Path) -> bool:
    """Return False only for a file that is known to hold binary data, or just PEM blocks."""
    if not path.is_file():
        return True
    try:
        with path.open("rb") as file:
            content = file.read(_INSPECTED_BYTES)
    except OSError:
        return True
    try:
        text = decode_text(content)
    except NotText:  # it may be text in another encoding
        text = content.decode("latin-1")
    if _CONTROL_CHARACTER.search(text):
        return False
    rest, block_count = _PEM_BLOCK.subn("", text)
    return not block_count or bool(_PEM_ANNOTATION.sub("", rest).strip())


def _load_leaf(path: Path) -> x509.Certificate | None:
    """Return the first certificate of a PEM file; None if it is unreadable or invalid."""
    with suppress(InvalidArgument, ValueError):
        return x509.load_pem_x509_certificate(_read_text(path).encode())
    return None


def _list_dns_names(leaf: x509.Certificate) -> list[str]:
    """Return the certificate's DNS subject alternative names in lower case; empty without any."""
    with suppress(ValueError, x509.ExtensionNotFound):
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return [name.lower() for name in names.get_values_for_type(x509.DNSName)]
    return []


def _read_text(path: Path) -> str:
    """Read a text file with LF line endings. Raises InvalidArgument."""
    try:
        return decode_text(path.read_bytes()).replace("\r\n", "\n")
    except OSError as error:
        raise InvalidArgument(_format_read_error(path, error)) from error
    except NotText as error:
        raise InvalidArgument(f"can't read {path}: {error}") from error


def _format_read_error(path: Path, error: OSError) -> str:
    return f"can't read {path}: {(error.strerror or '').lower()}"
