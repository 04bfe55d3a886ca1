"""Which packages a file system has."""

import asyncio
import io
import zipfile

import pytest

from sampan.builder.files.directory import DirectoryTree
from sampan.engine.builds.sbom.document import make_document
from sampan.engine.builds.sbom.scan import read_packages, scan
from sampan.lib.concurrency.workers import Workers

FILES = {
    "etc/os-release": 'ID=debian\nVERSION_ID=12\nPRETTY_NAME="Debian 12"\n',
    "var/lib/dpkg/status": (
        "Package: libc6\nStatus: install ok installed\nArchitecture: amd64\nVersion: 2.36-9\n"
        "Description: C library\n Version: none\n\n"
        "Package: purged\nStatus: purge ok not-installed\n\n"
        "Package: gone\nStatus: deinstall ok config-files\nVersion: 1\n"
    ),
    "lib/apk/db/installed": "P:musl\nV:1.2.5-r0\nA:x86_64\nL:MIT\n\nP:zlib\nV:1.3\n",
    "usr/lib/python3/site-packages/A_b-1.dist-info/METADATA": (
        "Metadata-Version: 2.1\nName: A_b\nVersion: 1\n\nName: text\n"
    ),
    "app/node_modules/left/package.json": '{"name": "left", "version": "1.0.0", "license": "ISC"}',
    "app/node_modules/@x/y/package.json": '{"name": "@x/y", "version": "2.0.0"}',
    "app/node_modules/left/test/package.json": '{"name": "fixture", "version": "1"}',
    "app/node_modules/odd/package.json": "[",
    "usr/share/gems/specifications/rake-13.0.6.gemspec": "",
    "app/broken.jar": "no archive",
}


def make_jar(members):
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as jar:
        for name, data in members.items():
            jar.writestr(name, data)
    return out.getvalue()


def test_libraries_inside_of_programs(tmp_path):
    """As Spring Boot packs them, and .war files; in an .ear."""
    log4j = make_jar({"META-INF/maven/o/log4j/pom.properties": "artifactId=log4j\nversion=2.14\n"})
    program = make_jar({"BOOT-INF/lib/bad.jar": b"no archive", "BOOT-INF/lib/log4j.jar": log4j})
    (tmp_path / "app.jar").write_bytes(program)
    (tmp_path / "all.ear").write_bytes(
        make_jar({"web.war": make_jar({"WEB-INF/lib/a.jar": log4j})})
    )
    scanned = scan(DirectoryTree(tmp_path))
    assert [(package.name, package.source) for package in scanned.packages] == [
        ("log4j", "all.ear!/web.war!/WEB-INF/lib/a.jar"),
        ("log4j", "app.jar!/BOOT-INF/lib/log4j.jar"),
    ]


def test_a_damaged_member_hides_no_others(tmp_path):
    with zipfile.ZipFile(tmp_path / "a.jar", "w") as jar:
        jar.writestr("x/pom.properties", "artifactId=x\n", zipfile.ZIP_LZMA)
        jar.writestr("y/pom.properties", "artifactId=y\n")
    data = (tmp_path / "a.jar").read_bytes()
    (tmp_path / "a.jar").write_bytes(data.replace(b"\x5d\0\0", b"\xff\0\0", 1))
    assert [package.name for package in scan(DirectoryTree(tmp_path)).packages] == ["y"]


def test_a_file_system_is_read_in_a_process_of_its_own(tree):
    assert asyncio.run(read_packages(tree, Workers(1))) == scan(tree)


@pytest.fixture
def tree(tmp_path):
    for name, text in FILES.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    with zipfile.ZipFile(tmp_path / "app/a.jar", "w") as jar:
        jar.writestr("META-INF/maven/g/a/pom.properties", "groupId=g\nartifactId=a\nversion=3\n")
    damaged = tmp_path / "app/damaged.jar"
    with zipfile.ZipFile(damaged, "w", zipfile.ZIP_DEFLATED) as jar:
        jar.writestr("x/pom.properties", "artifactId=b\n" * 9)
    data = bytearray(damaged.read_bytes())
    data[46:50] = b"\xff" * 4  # behind the member's header
    damaged.write_bytes(data)
    return DirectoryTree(tmp_path)


def test_packages_of_all_kinds(tree):
    scanned = scan(tree)
    assert [
        package.purl(scanned.distribution, scanned.release) for package in scanned.packages
    ] == [
        "pkg:apk/debian/musl@1.2.5-r0?arch=x86_64&distro=debian-12",
        "pkg:apk/debian/zlib@1.3?distro=debian-12",
        "pkg:deb/debian/libc6@2.36-9?arch=amd64&distro=debian-12",
        "pkg:gem/rake@13.0.6",
        "pkg:maven/g/a@3",
        "pkg:npm/%40x/y@2.0.0",
        "pkg:npm/left@1.0.0",
        "pkg:pypi/a-b@1",
    ]


def test_the_document_lists_each_package_once(tree):
    document = make_document("sha256:1", scan(tree))
    identifiers = [package["SPDXID"] for package in document["packages"]]
    assert len(set(identifiers)) == len(identifiers) == 9
    assert document["packages"][0]["name"] == "Debian 12"
