"""Files of a build on their way into a directory of the user's."""

import pytest

from sampan.client.buildkit.results import DirectorySink, FileSink
from sampan.errors import SampanError
from sampan.lib.tar.reader import TarEntry, TarKind


@pytest.fixture
def sink(tmp_path):
    made = DirectorySink(str(tmp_path / "out"))
    yield made
    made.close()


def announce(sink, name, **facts):
    return sink.announce(TarEntry(name=name, **facts), b"")


def test_files_get_content_mode_and_time(tmp_path):
    sink = DirectorySink(str(tmp_path / "out"))
    announce(sink, "d", kind=TarKind.DIRECTORY, mode=0o700, mtime_ns=5 * 10**9)
    index = announce(sink, "d/f", mode=0o640, size_bytes=3, mtime_ns=7_000_000_000)
    sink.write(index, b"abc")
    sink.finish_file(index)
    announce(sink, "d/h", kind=TarKind.HARD_LINK, link="d/f")
    announce(sink, "d/l", kind=TarKind.SYMLINK, link="/etc/passwd")
    sink.close()
    out = tmp_path / "out"
    assert (out / "d/f").read_bytes() == b"abc"
    file, link, folder = ((out / name).stat() for name in ("d/f", "d/h", "d"))
    assert (file.st_mode & 0o7777, file.st_mtime, file.st_ino) == (0o640, 7, link.st_ino)
    assert (folder.st_mode & 0o7777, folder.st_mtime) == (0o700, 5)


def test_a_symlink_is_never_followed(sink, tmp_path):
    (tmp_path / "outside").mkdir()
    announce(sink, "way", kind=TarKind.SYMLINK, link=str(tmp_path / "outside"))
    with pytest.raises(OSError, match="way"):
        announce(sink, "way/f", size_bytes=1)
    assert not list((tmp_path / "outside").iterdir())


def test_an_existing_symlink_is_replaced_by_a_file(sink, tmp_path):
    victim = tmp_path / "victim"
    victim.write_text("untouched")
    (tmp_path / "out/f").symlink_to(victim)
    index = announce(sink, "f", size_bytes=3)
    sink.write(index, b"new")
    sink.finish_file(index)
    assert victim.read_text() == "untouched"
    assert (tmp_path / "out/f").read_text() == "new"


@pytest.mark.parametrize("name", ["../x", "a/../../x"])
def test_path_traversal_is_refused(name, sink):
    with pytest.raises(SampanError):
        announce(sink, name, size_bytes=1)


def test_unrequested_content(sink):
    with pytest.raises(SampanError, match="not requested"):
        sink.write(3, b"x")


def test_a_file_appears_only_when_it_is_complete(tmp_path):
    target = tmp_path / "x.tar"
    broken = FileSink(str(target))
    broken.write(b"half")
    broken.close()
    assert not list(tmp_path.iterdir())
    whole = FileSink(str(target))
    whole.write(b"all")
    assert not target.exists()
    whole.commit()
    whole.close()
    assert target.read_bytes() == b"all"


def test_extraneous_existing_files_are_deleted(sink, tmp_path):
    out = tmp_path / "out"
    (tmp_path / "outside").mkdir()
    (out / "old/deep").mkdir(parents=True)
    (out / "kept").mkdir()
    (out / "kept/x").touch()
    (out / "way").symlink_to(tmp_path / "outside")
    announce(sink, "kept", kind=TarKind.DIRECTORY)
    announce(sink, "kept/new", kind=TarKind.SYMLINK, link="/")
    sink.remove_unannounced()
    assert [path.name for path in out.rglob("*")] == ["kept", "new"]
    assert (tmp_path / "outside").exists()


@pytest.mark.parametrize("name", ["private", "link"])
def test_a_rewritten_file_keeps_its_mode_and_its_symlink(tmp_path, name):
    private = tmp_path / "private"
    private.write_text("a longer text")
    private.chmod(0o600)
    (tmp_path / "link").symlink_to(private)
    sink = FileSink(str(tmp_path / name))
    sink.write(b"new")
    sink.commit()
    sink.close()
    assert (private.read_text(), private.stat().st_mode & 0o777) == ("new", 0o600)
