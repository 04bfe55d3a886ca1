"""Read the administrator's files for domains, from the folder that the settings name.

    NAME.caddy           directives for the site of this name
    ANY.crt, ANY.key     a certificate chain and its key, for all the names that it covers

Caddy can't read root's files, so it gets copies. A copy is named by its content: a renewed file
changes the Caddyfile, and so causes a reload. All methods block.
"""

import hashlib
from collections.abc import Collection
from pathlib import Path

from cryptography import x509

from sampan.engine.domains.sites import SiteFiles
from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import write_atomic
from sampan.lib.text.textfile import NotText, decode_text


class OwnFiles:
    """One look at the folder. `faults` names the certificates that can't be read."""

    def __init__(self, folder: Path, caddy_folder: Path) -> None:
        self._folder, self._caddy_folder = folder, caddy_folder
        self._covering: dict[str, Path] = {}  # by name or wildcard
        self.faults: dict[Path, str] = {}
        found = []
        for path in sorted(folder.glob("*.crt")):
            try:
                leaf = x509.load_pem_x509_certificate(_read_text(path).encode())
                names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            except (InvalidArgument, ValueError, x509.ExtensionNotFound):
                self.faults[path] = f"{path} is no PEM certificate with names"
            else:
                found.append((leaf.not_valid_after_utc, path, names))
        for _, path, names in sorted(found, key=lambda each: each[0]):  # the latest wins
            for name in names.get_values_for_type(x509.DNSName):
                self._covering[name.lower()] = path

    def read(self, name: str) -> SiteFiles:
        """Return a site's files, and copy its certificate for Caddy. Raises InvalidArgument."""
        snippet = self._folder / f"{name}.caddy"
        chain = self._covering.get(name) or self._covering.get(f"*.{name.partition('.')[2]}")
        if not chain and (fault := self.faults.get(self._folder / f"{name}.crt")):
            raise InvalidArgument(fault)
        return SiteFiles(
            _read_text(snippet) if snippet.is_symlink() or snippet.exists() else "",
            self.copy(chain, chain.with_suffix(".key")) if chain else "",
        )

    def copy(self, *paths: Path) -> str:
        """Join PEM files into one for Caddy, and return its path there. Raises InvalidArgument."""
        content = "\n".join(map(_read_text, paths)).encode()
        name = f"own/{hashlib.sha256(content).hexdigest()[:32]}.pem"
        if not (self._caddy_folder / name).exists():
            write_atomic(self._caddy_folder / name, content, mode=0o644)
        return name

    def drop_copies(self, kept: Collection[str]) -> None:
        for path in (self._caddy_folder / "own").iterdir():
            if f"own/{path.name}" not in kept:
                path.unlink()


def _read_text(path: Path) -> str:
    try:
        return decode_text(path.read_bytes()).replace("\r\n", "\n")
    except OSError as error:
        raise InvalidArgument(f"can't read {path}: {(error.strerror or '').lower()}") from error
    except NotText as error:
        raise InvalidArgument(f"can't read {path}: {error}") from error
