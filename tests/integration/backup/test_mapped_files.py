"""A file that is written through a memory map must look changed to restic."""

import os
import subprocess
import sys

from sampan.backup_worker.saving.pausing import touch_mapped_files

MAP = "import mmap; f = open('mapped', 'r+b'); m = mmap.mmap(f.fileno(), 0); print(); input()"


def test_only_memory_mapped_files_get_a_new_timestamp(tmp_path):
    files = [tmp_path / "mapped", tmp_path / "other"]
    for file in files:
        file.write_text("text")
    command = ["unshare", "--mount", sys.executable, "-uc", MAP]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=tmp_path, **pipes) as process:
        process.stdout.readline()
        for file in files:
            os.utime(file, (1, 1))
        touch_mapped_files([process.pid], [str(tmp_path)])
        process.communicate(b"\n")
    assert [file.stat().st_mtime > 1 for file in files] == [True, False]
