"""What stat says of a file, as an archive's entry."""

import os
import socket
from pathlib import Path

from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import TarKind


def test_kinds_sizes_and_modes(tmp_path):
    (tmp_path / "file").write_text("123")
    (tmp_path / "file").chmod(0o4711)
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "link").symlink_to("file")
    facts = {path.name: path.lstat() for path in tmp_path.iterdir()}
    entries = {
        name: make_entry(name, file_stat, find_kind(file_stat)) for name, file_stat in facts.items()
    }
    kinds = {"file": TarKind.REGULAR, "link": TarKind.SYMLINK, "pipe": TarKind.FIFO}
    assert {name: entry.kind for name, entry in entries.items()} == kinds
    assert (entries["file"].size_bytes, entries["file"].mode) == (3, 0o4711)
    assert entries["link"].size_bytes == 0  # a link's length is no content


def test_devices_have_their_numbers():
    facts = Path("/dev/null").stat()
    assert make_entry("null", facts, TarKind.CHARACTER).device == (1, 3)
    assert find_kind(facts) is TarKind.CHARACTER


def test_a_socket_has_no_entry(tmp_path):
    with socket.socket(socket.AF_UNIX) as made:
        made.bind(str(tmp_path / "s"))
        assert find_kind((tmp_path / "s").stat()) is None
