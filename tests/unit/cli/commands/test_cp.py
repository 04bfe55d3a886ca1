import base64
import io
import json
import tarfile
from pathlib import Path

import pytest

from support.tarballs import folder, make_tar, member, packed, symlink

DIRECTORY = (1 << 31) | 0o755
SYMLINK = (1 << 27) | 0o777


def stat_header(name, mode=0o644, link=""):
    document = {"name": name, "size": 1, "mode": mode, "mtime": "x", "linkTarget": link}
    return {
        "X-Docker-Container-Path-Stat": base64.b64encode(json.dumps(document).encode()).decode()
    }


def names(data):
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        return tar.getnames()


@pytest.mark.parametrize(
    ("words", "files", "written"),
    [
        ("c:/tmp/g back", {"g": b"1"}, "back"),
        ("c:/d .", {"d": None, "d/x": b"1"}, "d/x"),
        ("c:/d new", {"d": None, "d/x": b"1"}, "new/x"),
        ("c:/d/. new", {"./": None, "./x": b"1"}, "new/x"),
    ],
)
@pytest.mark.usefixtures("write")
def test_files_copied_out_get_the_destination_name(sampan, engine, words, files, written):
    header = stat_header("g") if "g" in files else stat_header("d", DIRECTORY)
    engine.on("GET", "/containers/c/archive", make_tar(files), headers=header)
    assert sampan(f"cp {words}").status == 0
    assert Path(written).read_text() == "1"


@pytest.mark.parametrize("link", ["", "..", "/tmp"])
def test_an_archive_can_not_write_outside_the_target(sampan, engine, tmp_path, link):
    target = tmp_path / "inner" / "target"
    target.mkdir(parents=True)
    way = [symlink("d/out", link), member("d/out/evil")] if link else [member("d/../../evil")]
    body = packed(folder("d"), *way)
    engine.on("GET", "/containers/c/archive", body, headers=stat_header("d", DIRECTORY))
    sampan("cp c:/d", target)
    assert [path.name for path in (tmp_path / "inner").iterdir()] == ["target"]
    assert not (tmp_path / "evil").exists()


def test_to_a_new_name_but_not_into_a_missing_directory(sampan, engine, write):
    write("d/x", "1")
    engine.on("HEAD", "/containers/c/archive", {"message": "no"}, 404)
    engine.on("PUT", "/containers/c/archive")
    sampan("cp -a d c:/tmp/new")
    put = engine.requests[-1]
    assert names(put.body) == ["new", "new/x"]
    assert put.query == {"copyUIDGID": "true", "noOverwriteDirNonDir": "true", "path": "/tmp"}
    assert sampan.refusal("cp d/x c:/no/") == "no such directory\n"


def test_to_a_directory_with_and_without_a_symlink(sampan, engine, write):
    write("f", "x")
    engine.on("HEAD", "/containers/c/archive", headers=stat_header("l", SYMLINK, "real"))
    engine.on("HEAD", "/containers/c/archive", headers=stat_header("real", DIRECTORY))
    engine.on("PUT", "/containers/c/archive")
    for target, path in (("/x/l", "/x/real"), ("/real", "/real")):
        sampan(f"cp f c:{target}")
        assert (names(engine.requests[-1].body), engine.requests[-1].query["path"]) == (["f"], path)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["a", "b"], "must specify at least one container source"),
        (["c:/a", "d:/b"], "copying between containers is not supported"),
        (["/nosuch", "c:/"], "lstat /nosuch: no such file or directory"),
        (["c:/a", "/nosuch/x"], 'invalid output path: directory "/nosuch" does not exist'),
        (["/etc/passwd/", "c:/"], "not a directory"),
    ],
)
def test_refused(sampan, words, message):
    assert sampan.refusal("cp", *words) == (message + "\n")
