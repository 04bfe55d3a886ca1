"""A server with an engine, and a second machine that visits it: namespaces without a way out.

The server has its own /etc, /run and /var/log, and in /usr the firewalls that scripts/setup has
unpacked. So ufw, firewalld and Caddy run unchanged, and nothing of the real machine changes.
"""

import shlex
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from integration.forks import fork_elsewhere
from integration.harness import PATIENCE, SAMPAN, Engine
from integration.network.arena import Outside, Place, close_sockets
from sampan.linux import namespaces
from support.programs import TOOLS, write_script

FIREWALLS = TOOLS / "firewalls"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_PREPARATION = """
ip link set lo up
for folder in /run /var/log {changes}; do mount -t tmpfs none $folder; done
mkdir -p {changes}/usr/lib
for name in usr etc; do
    mkdir -p {changes}/$name {changes}/work-$name
    mount -t overlay none /$name \\
        -o lowerdir={firewalls}/$name:/$name,upperdir={changes}/$name,workdir={changes}/work-$name
done
[ ! -d {firewalls}/lib/ufw ] || cp -r {firewalls}/lib/ufw /lib
cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw
mkdir /run/lock /run/dbus
"""


class Server(Engine):
    """An engine on a machine of its own. `place` is its network, `visitor` the second machine."""

    command = (str(SAMPAN),)  # of the daemon
    is_on_host = False

    def __init__(self, *options):
        super().__init__(*options)
        self.ending = ExitStack()

    @contextmanager
    def running(self, **options):
        with self.ending:
            self._build()
            with super().running(**options):
                yield self

    def _build(self):
        assert FIREWALLS.exists(), "no ufw and firewalld: run scripts/setup --tests"
        words = ["unshare", "--mount", "--net", "--propagation", "private"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = subprocess.Popen([*words, "sh", "-c", "echo; exec cat"], **pipes)
        self.ending.enter_context(holder)
        assert holder.stdout.readline()
        self.entering = ["nsenter", "--target", str(holder.pid), "--mount", "--net"]
        self._write_program()
        (self.home / "changes").mkdir()
        self.shell(_PREPARATION.format(changes=self.home / "changes", firewalls=FIREWALLS))
        self.root = Path(f"/proc/{holder.pid}/root")
        (self.home / "netns").symlink_to(f"/proc/{holder.pid}/ns/net")
        self.place = Place(self.home / "netns")
        self.visitor = Outside(self.place, 77)

    def _write_program(self):
        self.program = write_script(
            self.home / "sampan",
            f'PATH={PATH} exec {shlex.join([*self.entering, *self.command])} "$@"',
        )

    def _launch(self, words):
        spaces = [self.root.parent / "ns/net", self.root.parent / "ns/mnt"]
        inside = [*self.command, *words[1:]]
        fork = self.may_fork and fork_elsewhere(inside, self.log, spaces, PATH=PATH)
        return fork or super()._launch(words)

    def change_command(self, command):
        """Restart the daemon as another program, as an upgrade does."""
        self.stop()
        self.command = command
        self._write_program()
        self.start()

    def destroy(self):
        self.shut()
        self.dismantle()

    def dismantle(self):
        close_sockets()
        namespaces.remove_netns(self.visitor.path)
        self.ending.close()
        shutil.rmtree(self.home)

    def shell(self, script):
        """Run a script on the server, and return what it prints."""
        done = subprocess.run(
            [*self.entering, "sh", "-ec", script],
            env={"PATH": PATH},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=60 * PATIENCE,
        )
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def serving(self, script):
        """Keep a program running on the server."""
        with (self.home / "programs.log").open("ab") as log:
            words = [*self.entering, "sh", "-ec", f"exec {script}"]
            process = subprocess.Popen(words, env={"PATH": PATH}, stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.terminate()
            process.wait()
