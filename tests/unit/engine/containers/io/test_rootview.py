"""Whose root is handed out for `cp`: a container's, never this machine's."""

import os
import subprocess

from sampan.engine.containers.io.rootview import open_process_root


def test_a_pid_reused_by_a_host_process_gives_no_root_view():
    assert open_process_root(os.getpid()) is None


def test_an_exited_process_gives_no_root_view():
    ended = subprocess.Popen(["true"])
    ended.wait()
    assert open_process_root(ended.pid) is None
