"""What the first release recorded or allowed is neither misread nor refused."""

import pytest

from released.test_engines import Upgraded, write_project

pytestmark = pytest.mark.timeout(300)


def test_its_history_and_its_shared_mac_addresses_still_work(tmp_path):
    with Upgraded("42acd119").running() as engine:
        for word in ("one", "two"):
            compose = write_project(tmp_path, word)
            engine.old(*compose, "up", "-d", "--rolling")
        flags = ("-d", "--mac-address", "92:d0:c6:0a:29:33", "--stop-signal", "KILL")
        for name in ("first", "second"):
            engine.old("run", *flags, "--name", name, "busybox", "sleep", "600")

        engine.upgrade()
        restarted = engine.sampan("restart", "second", check=False)
        changed = engine.new(*compose, "history").split("  ")[-1].strip()
        assert (changed, restarted.stderr) == ("$WORD", "")
        shown = engine.new("exec", "second", "cat", "/sys/class/net/eth0/address")
        assert shown == "92:d0:c6:0a:29:33"
