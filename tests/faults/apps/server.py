"""A web server in its own network and mount namespaces that can be rebooted."""

import os
import shutil
import signal

from faults.power_cut import reboot
from integration.harness import eventually
from integration.internet.authority import WebServer


class RebootableServer(WebServer):
    def power_off(self):
        """Kill all processes at once and drop the namespaces. Cached disk writes are retained."""
        caddy_pid = self.find_caddy()
        reboot(self)
        if caddy_pid:
            os.kill(caddy_pid, signal.SIGKILL)
        eventually(lambda: not self.find_caddy())
        self.ending.close()

    def boot(self):
        self.place.path.unlink()
        self.visitor.path.unlink()
        shutil.rmtree(self.home / "changes")
        self._build()
        self.start()
