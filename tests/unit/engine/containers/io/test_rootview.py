"""Whose root is handed out for `cp`: a container's, never this machine's."""

import os
import subprocess

from sampan.engine.containers.io.rootview import open_process_root


def test_a_number_that_became_a_process_of_the_host_gives_nothing():
    assert open_process_root(os.getpid()) is None


def test_a_process_that_has_ended_gives_nothing():
    ended = subprocess.Popen(["true"])
    ended.wait()
    assert open_process_root(ended.pid) is None
