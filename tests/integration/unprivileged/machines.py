"""Imitated machines for engines without real root, made of namespaces that end with them.

Each has mounts and a network of its own, with the address `ADDRESS` and no way to other machines.
Nothing of the real machine changes, but for a control group that is removed at the end.

    python -m integration.unprivileged.machines KIND COMMAND...     see scripts/lab
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from integration.harness import ROOT, SAMPAN, Engine, eventually
from sampan.linux.cgroups import CgroupLayout

ADDRESS = "198.51.100.2"
UID = 54321
FIRST_ID = 3_000_000
PATH = f"{SAMPAN.parent}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

_NETWORK = f"""
ip link set lo up
ip link add eth0 type veth peer name nowhere
ip address add {ADDRESS}/24 dev eth0
ip link set nowhere up; ip link set eth0 up
ip route add default via 198.51.100.1
"""
# Proxmox answers ENOSYS to keyctl unless its option is on.
_WITHOUT_KEYCTL = """
import ctypes, os, sys
seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p
rules = ctypes.c_void_p(seccomp.seccomp_init(0x7FFF0000))
seccomp.seccomp_attr_set(rules, 3, 0)
seccomp.seccomp_rule_add(rules, 0x50000 | 38, seccomp.seccomp_syscall_resolve_name(b"keyctl"), 0)
assert seccomp.seccomp_load(rules) == 0
os.execvp(sys.argv[1], sys.argv[1:])
"""


class Machine(Engine):
    """An engine on an imitated machine. `run` executes a command there, as the engine's owner."""

    owner: int
    flags: tuple[str, ...] = ()

    def __init__(self):
        super().__init__()
        self._ending = ExitStack()
        self._ending.callback(shutil.rmtree, self.home)
        self.home.chmod(0o755)
        os.chown(self.home, self.owner, self.owner)
        self.environment = {"PATH": PATH, "HOME": str(self.home), "PYTHONDONTWRITEBYTECODE": "1"}
        self.groups = []

    def __enter__(self):
        with self._ending as ending:
            self.outer = self._hold("unshare", "--mount", "--net", "--propagation", "private")
            self._open_closed_folders()
            self._build()
            self._ending = ending.pop_all()
        return self

    def __exit__(self, *_):
        with self._ending:
            if self._answers():
                self.remove_containers()
                self.stop()

    def _hold(self, *words):
        """Start a process that makes namespaces and stays in them; return its pid."""
        holder = subprocess.Popen(
            [*words, "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self._ending.enter_context(holder)
        assert holder.stdout.readline(), f"{words} failed"
        return holder.pid

    def administer(self, script, *namespaces):
        """Run a shell script as the real root, with the machine's mounts."""
        entering = ["nsenter", f"--mount=/proc/{self.outer}/ns/mnt"]
        entering += namespaces or [f"--net=/proc/{self.outer}/ns/net"]
        subprocess.run([*entering, "sh", "-ec", script], check=True, env={"PATH": PATH})

    def _open_closed_folders(self):
        """Show Python and the clone to everybody, also where they lie in somebody's home."""
        needed = [Path(sys.base_prefix).resolve(), ROOT.resolve(), (ROOT / ".cache").resolve()]
        closed = {
            next(
                (parent for parent in reversed(path.parents) if not parent.stat().st_mode & 1), None
            )
            for path in needed
        }
        stage = self.home / "stage"
        for folder in closed - {None}:
            script = f"mkdir -p {stage}; mount -t tmpfs -o mode=755 tmpfs {stage}\n"
            for path in (path for path in needed if path.is_relative_to(folder)):
                place = shlex.quote(str(stage / path.relative_to(folder)))
                script += f"mkdir -p {place}; mount --bind {shlex.quote(str(path))} {place}\n"
            self.administer(f"{script}mount --move {stage} {shlex.quote(str(folder))}")

    def _delegate(self, hierarchies):
        """Give the owner a control group in each hierarchy; commands run in its child `leaf`."""
        layout = CgroupLayout.detect()
        self._ending.callback(self._remove_groups, layout)
        for hierarchy in hierarchies:
            group = hierarchy / self.home.name
            for folder in (group, group / "leaf"):
                folder.mkdir()
                for name in ("cpuset.cpus", "cpuset.mems") if hierarchy != layout.unified else ():
                    if (folder / name).exists():
                        (folder / name).write_text((hierarchy / name).read_text())
            for path in (group, *group.rglob("*")):
                os.chown(path, self.owner, self.owner)
            self.groups.append(group)

    def _remove_groups(self, layout):
        def is_removed():
            with suppress(OSError):
                layout.remove(self.home.name)
                return True

        eventually(is_removed)

    def _join_groups(self, leaf="leaf"):
        """Return the words that run a command in the delegated groups."""
        moves = "".join(f"echo 0 > {group}/{leaf}/cgroup.procs; " for group in self.groups)
        return ["sh", "-ec", f'{moves}exec "$@"', "sh"]

    def command(self, *words, **environment):
        variables = [f"{name}={value}" for name, value in (self.environment | environment).items()]
        return [*self._enter(), "env", "-i", *variables, *map(str, words)]

    def run(self, *words, check=True, stdin=None, **environment):
        done = self._run(self.command(*words, **environment), check=False, stdin=stdin, timeout=90)
        assert not check or done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done

    def start(self, *options, check=True, **environment):
        words = ("sampan", "daemon", "--detach", *self.flags, *options)
        return self.run(*words, check=check, **environment)

    def stop(self, number=signal.SIGTERM):
        pid = self.pidfile.read_text()
        self.run("sh", "-c", f"kill -{int(number)} {pid}")
        self.run("sh", "-c", f"test ! -e {self.pidfile} || flock {self.pidfile} true")


class Account(Machine):
    """An ordinary account with subordinate ids; `delegated` gives it a version 2 control group."""

    owner = UID
    flags = ("--rootless",)

    def __init__(self, *, delegated=False):
        super().__init__()
        self._delegated = delegated
        self.runtime = self.home / "run"
        self.socket = self.runtime / "sampan.sock"
        self.pidfile = self.runtime / "sampan.pid"
        self.host = f"unix://{self.socket}"
        self.log = self.home / ".local/share/sampan/daemon.log"
        self.environment["XDG_RUNTIME_DIR"] = str(self.runtime)

    def _build(self):
        etc = self.home / "etc"
        self.administer(f"""{_NETWORK}
            install -d -o {UID} -g {UID} -m 700 {self.runtime}
            mkdir {etc}; cp /etc/passwd {etc}
            echo student:x:{UID}:{UID}::{self.home}:/bin/sh >> {etc}/passwd
            echo student:{FIRST_ID}:65536 | tee {etc}/subuid > {etc}/subgid
            echo nameserver {ADDRESS} > {etc}/resolv.conf
            for name in $(ls {etc}); do mount --bind {etc}/$name /etc/$name; done
            mount -t tmpfs -o mode=755 tmpfs /dev/net; mknod -m 666 /dev/net/tun c 10 200
            mount --make-rshared /
        """)
        if self._delegated:
            self._delegate([CgroupLayout.detect().unified])

    def _enter(self):
        entering = ["nsenter", "-t", str(self.outer), "--mount", "--net", f"--wdns={self.home}"]
        return [*self._join_groups(), *entering, "-S", str(UID), "-G", str(UID)]


class Lxc(Machine):
    """An unprivileged container as Proxmox builds it, on this machine's files and without AppArmor.

    Parts of /proc and /sys are covered; `nesting` adds the uncovered spare ones.
    """

    owner = FIRST_ID

    def __init__(self, *, nesting=True):
        super().__init__()
        self._nesting = nesting
        self.pidfile = self.home / "pid"
        self.log = self.home / "data/daemon.log"
        self.flags = ("--data-root", self.home / "data", "--pidfile", self.pidfile, "-H", self.host)
        self.environment["DOCKER_HOST"] = self.host

    def _build(self):
        layout = CgroupLayout.detect()
        hierarchies = layout.list_directories("/")
        self._delegate(hierarchies)
        own = ("--user", "--net", "--ipc", "--uts", "--cgroup", "--pid", "--fork")
        outer = ("nsenter", "-t", str(self.outer), "--mount")
        parent = self._hold(*self._join_groups("."), *outer, "unshare", *own)
        self.init = int(Path(f"/proc/{parent}/task/{parent}/children").read_text())
        for kind in ("uid", "gid"):
            Path(f"/proc/{self.init}/{kind}_map").write_text(f"0 {FIRST_ID} 65536")
        for group in self.groups:  # as an init system does, so that controllers can be passed on
            for pid in (parent, self.init):
                (group / "leaf/cgroup.procs").write_text(str(pid))
        spare = "mount -t proc proc /run/lxc/proc; mount -t sysfs sysfs /run/lxc/sys"
        binds = "".join(
            f"mkdir -p {target}; mount --bind /run/lxc/cgroup/{group.relative_to('/sys/fs/cgroup')}"
            f" {target}\n"
            for target, group in zip(hierarchies, self.groups, strict=True)
        )
        self.administer(
            f"""{_NETWORK}
            mount -t tmpfs -o mode=755,uid={FIRST_ID},gid={FIRST_ID} tmpfs /run
            mkdir -p /run/lxc/proc /run/lxc/sys /run/lxc/cgroup
            mount --rbind /sys/fs/cgroup /run/lxc/cgroup
            umount -l /sys /proc; mount -t proc proc /proc; mount -t sysfs sysfs /sys
            mount -o remount,bind,ro /sys
            mount --bind /proc/sys/net /proc/tty; mount --bind -o ro /proc/sys /proc/sys
            mount --move /proc/tty /proc/sys/net
            mount --bind /sys/kernel /sys/kernel
            mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
            {binds}umount -l /run/lxc/cgroup
            {spare if self._nesting else ""}
            """,
            *(f"--{kind}=/proc/{self.init}/ns/{kind}" for kind in ("pid", "net")),
        )
        self.mounts = self._hold("nsenter", "-t", str(self.init), "-m", "-U", "unshare", "--mount")

    def _enter(self):
        mounts = (f"--mount=/proc/{self.mounts}/ns/mnt", f"--wdns={self.home}")
        entering = ["nsenter", "-t", str(self.init), *mounts, "-U", "-n", "-i", "-u", "-C", "-p"]
        return [*self._join_groups(), *entering, sys.executable, "-IS", "-c", _WITHOUT_KEYCTL]


KINDS = {
    "rootless": Account,
    "delegated": lambda: Account(delegated=True),
    "lxc": Lxc,
}


def main(kind, *words):
    """Start an engine on a machine of that kind, and run a command there as its owner."""
    with KINDS[kind]() as machine:
        machine.start()
        path = f"{PATH}:{ROOT}/.cache/tools"
        command = machine.command(*words, DOCKER_HOST=machine.host, PATH=path)
        return subprocess.run(command, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
