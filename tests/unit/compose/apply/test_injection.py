"""Files that are made of variables and of text in the project."""

import io
import tarfile
import time

from sampan.compose.apply.injection import pack_file
from sampan.compose.model.attributes import FileReference


def test_injected_files_get_the_current_time():
    archive = pack_file("/usr/share/page", b"text", FileReference(source="page"))
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        members = tar.getmembers()
        assert [member.name for member in members] == ["usr/share/page"]
        assert all(time.time() - member.mtime < 60 for member in members)
