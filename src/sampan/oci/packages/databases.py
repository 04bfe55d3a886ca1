"""Parsers that list the packages in the text databases of package managers."""

import re
from collections.abc import Iterator

import msgspec

from sampan.oci.packages.package import Package

_GEM_PATTERN = re.compile(r"(?P<name>.+)-(?P<version>\d[\w.]*)")
# dpkg: openssl (3.0.11-1).
_DPKG_SOURCE_PATTERN = re.compile(r"(?P<name>\S+)(?: \((?P<version>[^)]+)\))?")


def read_dpkg(text: str, source: str) -> Iterator[Package]:
    """Yield the installed and half-installed packages of a dpkg status file.

    An entry without Status, as in distroless images, counts as installed.
    """
    for paragraph in re.split(r"\n\s*\n", text):
        fields = _parse_fields(paragraph, ": ")
        state = fields.get("Status", "installed").rpartition(" ")[2]
        if fields.get("Package") and state in {"installed", "half-installed"}:
            origin = _DPKG_SOURCE_PATTERN.match(fields.get("Source", ""))
            yield Package(
                "deb",
                fields["Package"],
                fields.get("Version", ""),
                architecture=fields.get("Architecture", ""),
                source=source,
                origin=origin["name"] if origin else "",
                origin_version=(origin["version"] or "") if origin else "",
            )


def read_apk(text: str, source: str) -> Iterator[Package]:
    """Yield the packages in Alpine's installed database; `source` is the file's path.

    Each has its name, version, license, architecture and origin. Entries without a name are
    skipped.
    """
    for paragraph in text.split("\n\n"):
        fields = _parse_fields(paragraph, ":")
        if fields.get("P"):
            name = fields["P"]
            version = fields.get("V", "")
            licence = fields.get("L", "")
            architecture = fields.get("A", "")
            yield Package("apk", name, version, licence, architecture, source, fields.get("o", ""))


def read_python(text: str, source: str) -> Iterator[Package]:
    """Yield the package that a Python METADATA or PKG-INFO file at `source` describes.

    The name is normalized, and the license comes only from `License-Expression`.
    """
    fields = _parse_fields(text.partition("\n\n")[0], ": ")
    if fields.get("Name"):
        licence = fields.get("License-Expression", "")
        name = normalize_python_name(fields["Name"])
        yield Package("pypi", name, fields.get("Version", ""), licence, source=source)


def normalize_python_name(name: str) -> str:
    """Normalize a Python project name according to PEP 503."""
    return re.sub(r"[-_.]+", "-", name).lower()


class _PackageJson(msgspec.Struct, frozen=True):
    name: str = ""
    version: str = ""
    license: object = ""  # a string, or an object in older packages


def read_npm(text: str, source: str) -> Iterator[Package]:
    """Yield the package of a package.json; nothing if it is invalid or has no name or version."""
    try:
        package = msgspec.json.decode(text, type=_PackageJson)
    except (msgspec.MsgspecError, RecursionError):
        return
    if package.name and package.version:
        licence = package.license if isinstance(package.license, str) else ""
        yield Package("npm", package.name, package.version, licence, source=source)


def read_maven(text: str, source: str) -> Iterator[Package]:
    """Yield the package that a pom.properties at `source` describes, as `groupId/artifactId`."""
    fields = _parse_fields(text, "=")
    if fields.get("artifactId"):
        name = f"{fields.get('groupId', '')}/{fields['artifactId']}".lstrip("/")
        yield Package("maven", name, fields.get("version", ""), source=source)


def read_gem(file_name: str, source: str) -> Iterator[Package]:
    """Yield the Ruby gem named by a gemspec's file name; `source` is its path."""
    match = _GEM_PATTERN.fullmatch(file_name.removesuffix(".gemspec"))
    if match is not None:
        yield Package("gem", match["name"], match["version"], source=source)


def _parse_fields(text: str, separator: str) -> dict[str, str]:
    """Parse lines of `name<separator>value`, ignoring continuation lines and comments.

    The first value of a repeated name wins.
    """
    fields: dict[str, str] = {}
    for line in text.splitlines():
        name, has_separator, value = line.partition(separator)
        if has_separator and not name.startswith((" ", "\t", "#")):
            fields.setdefault(name, value.strip())
    return fields
