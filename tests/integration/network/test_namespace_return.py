"""A thread of a rootless engine must not get stuck in a container's network namespace."""

import subprocess
import sys

SCRIPT = """
from contextlib import suppress
from sampan.linux.namespaces import CURRENT_NETNS, enter_new_netns

before = CURRENT_NETNS.readlink()
with suppress(PermissionError), enter_new_netns():
    pass
print(CURRENT_NETNS.readlink() == before)
"""


def test_a_thread_does_not_leave_a_namespace_to_which_it_cannot_return():
    command = ["unshare", "--user", "--map-root-user", sys.executable, "-c", SCRIPT]
    assert subprocess.check_output(command, text=True) == "True\n"
