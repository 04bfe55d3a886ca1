"""Finds and reads the files of an image that list packages.

dpkg   var/lib/dpkg/status, status.d/*      apk    lib/apk/db/installed
rpm    rpmdb.sqlite, Packages[.db]          go     the binaries
pip    *.dist-info/METADATA, *.egg-info     npm    node_modules/*/package.json
maven  pom.properties in *.jar, *.war       gem    specifications/*.gemspec (by their names)

Paths are those in the image, without a leading slash.
"""

import io
import lzma
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress

from sampan.oci.packages.databases import (
    read_apk,
    read_dpkg,
    read_gem,
    read_maven,
    read_npm,
    read_python,
)
from sampan.oci.packages.package import Package
from sampan.oci.packages.rpm import read_rpm

MAX_FILE_BYTES = 128 << 20  # per database or archive; larger files are skipped
_MAX_ARCHIVE_DEPTH = 3  # maximum nesting depth: .ear, .war, .jar
_POM_SUFFIX = "/pom.properties"
_ARCHIVE_SUFFIXES = (".jar", ".war", ".ear")
_CORRUPT_ARCHIVE_ERRORS = (
    *(zipfile.BadZipFile, zlib.error, lzma.LZMAError),
    *(EOFError, OSError, RuntimeError, ValueError),
)
_APK_PATHS = frozenset({"lib/apk/db/installed", "usr/lib/apk/db/installed"})
_RPM_FILE_NAMES = frozenset({"rpmdb.sqlite", "Packages.db", "Packages"})
_RPM_DIRECTORIES = frozenset({"var/lib/rpm", "usr/lib/sysimage/rpm"})

PackageReader = Callable[[bytes, str], Iterator[Package]]  # the file's bytes, its path


def find_reader(path: str) -> PackageReader | None:
    """Return the function that lists the packages in the image's file at `path`, or None."""
    directory, _, name = path.rpartition("/")
    if name.endswith(_ARCHIVE_SUFFIXES):
        return _read_jar
    if name.endswith(".gemspec") and directory.endswith("specifications"):
        return lambda _data, path: read_gem(path.rpartition("/")[2], path)
    if directory in _RPM_DIRECTORIES and name in _RPM_FILE_NAMES:
        return read_rpm
    return _adapt_text_reader(_find_text_reader(path, directory, name))


def _find_text_reader(
    path: str, directory: str, name: str
) -> Callable[[str, str], Iterator[Package]] | None:
    """Return the parser for a dpkg, apk, Python or npm package file at `path`, or None."""
    if path == "var/lib/dpkg/status" or (
        directory == "var/lib/dpkg/status.d" and not name.endswith(".md5sums")
    ):
        return read_dpkg
    if path in _APK_PATHS:
        return read_apk
    if (name == "METADATA" and directory.endswith(".dist-info")) or (
        name == "PKG-INFO" and directory.endswith(".egg-info")
    ):
        return read_python
    parent = directory.rpartition("/")[0]
    is_scoped = parent.rpartition("/")[2].startswith("@")
    modules_dir = parent.rpartition("/")[0] if is_scoped else parent
    if name == "package.json" and modules_dir.endswith("node_modules"):
        return read_npm
    return None


def _adapt_text_reader(
    read: Callable[[str, str], Iterator[Package]] | None,
) -> PackageReader | None:
    """Adapt a package parser that takes text to take bytes; None stays None."""
    if read is None:
        return None
    return lambda data, path: read(data.decode("utf-8", "replace"), path)


def _read_jar(data: bytes, path: str, depth: int = 1) -> Iterator[Package]:
    """Yield the Maven packages of a Java archive, including nested archives, three levels deep.

    A nested package's source is `outer!/inner`. Corrupt archives, and corrupt or oversized members,
    are skipped.
    """
    try:
        archive = zipfile.ZipFile(io.BytesIO(data))
    except _CORRUPT_ARCHIVE_ERRORS:
        return  # not a usable Java archive
    for member in archive.infolist():
        is_pom = member.filename.endswith(_POM_SUFFIX)
        is_archive = member.filename.endswith(_ARCHIVE_SUFFIXES) and depth < _MAX_ARCHIVE_DEPTH
        if (is_pom or is_archive) and member.file_size <= MAX_FILE_BYTES:
            with suppress(*_CORRUPT_ARCHIVE_ERRORS):
                content = archive.read(member)
                if is_pom:
                    yield from read_maven(content.decode("utf-8", "replace"), path)
                else:
                    yield from _read_jar(content, f"{path}!/{member.filename}", depth + 1)


def parse_os_release(data: bytes) -> dict[str, str]:
    """Parse etc/os-release into values by name, without their surrounding quotes.

    Comments and blank lines are not filtered out: a line without `=` gets an empty value.
    """
    pairs = (line.partition("=") for line in data.decode("utf-8", "replace").splitlines())
    return {name: value.strip("\"'") for name, _, value in pairs}
