"""The table of container options, and what a process in the container observes of each.

The rows of one group share a container, because starts are slow in an emulated machine. A row
without flags checks a default, or another effect of an earlier row. The placeholders are:

    @host_KIND, @peer_KIND   the namespace of the host, and of the running container `peer`
    @daemon                  the PID of the test's engine
    @files                   a directory with `seccomp.json` and `device`
    @disk, @numbers          the path and the MAJOR:MINOR of a block device
    @capabilities            the host's capability bounding set
"""

from typing import NamedTuple

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.runtime.spec import apparmor

HAS_APPARMOR = apparmor.is_enabled()
IS_CGROUP_V2 = CgroupLayout.detect().version is CgroupVersion.V2
NAMESPACES = ("pid", "net", "ipc", "uts", "cgroup", "mnt", "user")
# Reserved for local use, so it has no driver: opening it fails with ENXIO if the cgroup allows it.
DEVICE_MAJOR = 60
DEVICE_ALLOWED = ".*No such device or address"
NOT_PERMITTED = ".*Operation not permitted"
DENIED = ".*Permission denied"
READ_ONLY = ".*Read-only file system"


class Effect(NamedTuple):
    """`expected` is a regular expression for the shell command's output, with single spaces."""

    flags: str
    command: str
    expected: str


def namespace(flags, kind, expected):
    return Effect(flags, f"stat -L -c %i /proc/self/ns/{kind}", expected)


def status(flags, field, expected):
    return Effect(flags, f"grep ^{field}: /proc/self/status", f"{field}: {expected}")


def limit(flags, v1, v2):
    """Return the row for a limit; `v1` and `v2` are `FILE=PATTERN` for each cgroup version."""
    file, _, expected = (v2 if IS_CGROUP_V2 else v1).partition("=")
    controller = "" if IS_CGROUP_V2 else file.partition(".")[0]
    return Effect(flags, f"cat /sys/fs/cgroup/{controller}/{file}", expected)


def new_device(flags, minor, expected):
    return Effect(flags, f"mknod /dev/new$$ c {DEVICE_MAJOR} {minor}; cat /dev/new$$", expected)


def with_cgroup_v2(*rows):
    return rows if IS_CGROUP_V2 else ()


def with_apparmor(*rows):
    return rows if HAS_APPARMOR else ()


SIGNALS_A_CHILD = Effect("", "sleep 60 >&- 2>&- & kill -9 $! && wait $!; echo $?", "(Killed )?137")
INSPECTS_A_PROCESS = Effect("", "readlink /proc/$$/root", "/")
IS_CONFINED = Effect("", "cat /proc/self/attr/current", r"\S*sampan-default\S* \((enforce|mixed)\)")
MOUNT = "mount -t tmpfs none /var && echo mounted"
CGROUP_MOUNT = "grep -E ' /sys/fs/cgroup(/pids)? cgroup' /proc/mounts"

GROUPS = {
    "defaults": [
        *(namespace("", kind, rf"(?!@host_{kind})\d+") for kind in ("pid", "net", "ipc", "uts")),
        namespace("", "mnt", r"(?!@host_mnt)\d+"),
        namespace("", "user", "@host_user"),
        Effect("", "cat /proc/1/comm", "sh"),
        Effect("", "id -u; id -g; umask", "0 0 0022"),
        Effect("", "ulimit -n", "1024"),
        status("", "CapEff", "0+a80425fb"),
        status("", "CapInh", "0+"),
        status("", "NoNewPrivs", "0"),
        status("", "Seccomp", "2"),
        Effect("", "unshare -U true", NOT_PERMITTED),
        Effect("", MOUNT, ".*[Pp]ermission denied.*"),
        Effect("", "echo 1 >/proc/sys/net/ipv4/ip_forward", READ_ONLY),
        Effect("", "stat -c %F /proc/timer_list", "character special file"),
        Effect("", "grep ' /sys ' /proc/mounts", ".* ro,.*"),
        Effect("", CGROUP_MOUNT, ".* ro,.*"),
        new_device("", 0, NOT_PERMITTED),
        SIGNALS_A_CHILD,
        INSPECTS_A_PROCESS,
        *with_apparmor(IS_CONFINED),
    ],
    "host namespaces": [
        namespace("--pid host", "pid", "@host_pid"),
        Effect("", "grep ^Pid: /proc/@daemon/status", "Pid: @daemon"),
        Effect("", "kill -0 @daemon && echo allowed", DENIED if HAS_APPARMOR else "allowed"),
        namespace("--network host", "net", "@host_net"),
        namespace("--ipc host", "ipc", "@host_ipc"),
        namespace("--uts host", "uts", "@host_uts"),
        namespace("--cgroupns host", "cgroup", "@host_cgroup"),
        SIGNALS_A_CHILD,
    ],
    "another container's namespaces": [
        namespace("--pid container:peer", "pid", "@peer_pid"),
        Effect("", "kill -0 1 && readlink /proc/1/root && cat /proc/1/comm", "/ sleep"),
        namespace("--network container:peer", "net", "@peer_net"),
        namespace("--ipc container:peer", "ipc", "@peer_ipc"),
        Effect("", "touch /dev/shm/shared; ls /proc/1/root/dev/shm", "shared"),
        *with_apparmor(IS_CONFINED._replace(flags="--security-opt apparmor=docker-default")),
    ],
    "restricted": [
        Effect("--user daemon:7", "id -u; id -g; echo $HOME", "1 7 /usr/sbin"),
        status("--group-add tty --group-add 99", "Groups", "5 7 99"),
        status("--cap-drop ALL --cap-add KILL", "CapBnd", "0+20"),
        status("", "CapEff", "0+"),
        status("--security-opt no-new-privileges", "NoNewPrivs", "1"),
        Effect("--security-opt seccomp=@files/seccomp.json", "mkdir /dev/shm/a", NOT_PERMITTED),
        Effect("--read-only", "touch /tmp/file", READ_ONLY),
        Effect("--tmpfs /run:size=1m", "grep ' /run ' /proc/mounts", ".*noexec.*size=1024k.*"),
        Effect("--network none", "ls /sys/class/net | grep -e eth -e lo", "lo"),
        Effect("--init", "cat /proc/1/comm", "docker-init"),
        Effect("--hostname web", "hostname", "web"),
        Effect("--domainname shop.test", "cat /proc/sys/kernel/domainname", "shop.test"),
        SIGNALS_A_CHILD,
        INSPECTS_A_PROCESS,
        *with_apparmor(IS_CONFINED),
    ],
    "resources and devices": [
        namespace("--cgroupns private", "cgroup", r"(?!@host_cgroup)\d+"),
        Effect("", "cut -d: -f3 /proc/self/cgroup | sort -u", "/"),
        limit("--memory 64m", "memory.limit_in_bytes=67108864", "memory.max=67108864"),
        limit(
            "--memory-swap 80m", "memory.memsw.limit_in_bytes=83886080", "memory.swap.max=16777216"
        ),
        # Linux 7.3 accepts the soft limit of cgroup v1, but does not store it.
        *with_cgroup_v2(
            Effect("--memory-reservation 32m", "cat /sys/fs/cgroup/memory.low", "33554432")
        ),
        limit("--cpus 0.9", "cpu.cfs_quota_us=90000", "cpu.max=90000 100000"),
        # Runtimes have two formulas for the weight, which agree at the maximum.
        limit("--cpu-shares 262144", "cpu.shares=262144", "cpu.weight=10000"),
        status("--cpuset-cpus 0", "Cpus_allowed_list", "0"),
        limit("--pids-limit 50", "pids.max=50", "pids.max=50"),
        limit(
            "--device-read-bps @disk:1gb",
            "blkio.throttle.read_bps_device=@numbers 1073741824",
            "io.max=@numbers rbps=1073741824 .*",
        ),
        Effect("--ulimit nofile=200:300", "ulimit -Sn; ulimit -Hn", "200 300"),
        Effect("--oom-score-adj 900", "cat /proc/self/oom_score_adj", "900"),
        Effect("--shm-size 2m", "grep ' /dev/shm ' /proc/mounts", ".*size=2048k.*"),
        Effect("--sysctl net.core.somaxconn=77", "cat /proc/sys/net/core/somaxconn", "77"),
        Effect("--sysctl kernel.msgmax=4000", "cat /proc/sys/kernel/msgmax", "4000"),
        Effect("--device @files/device:/dev/given:r", "cat /dev/given", DEVICE_ALLOWED),
        Effect("", "echo >/dev/given", NOT_PERMITTED),
        new_device(f"--device-cgroup-rule 'c {DEVICE_MAJOR}:1 rwm'", 1, DEVICE_ALLOWED),
        Effect("--cap-drop CHOWN", "chown 1 /tmp", NOT_PERMITTED),
        Effect("--cap-add NET_ADMIN", "ip link set lo mtu 999; cat /sys/class/net/lo/mtu", "999"),
        Effect("--cap-add SYS_ADMIN", MOUNT, DENIED if HAS_APPARMOR else "mounted"),
    ],
    "unconfined": [
        status("--security-opt seccomp=unconfined", "Seccomp", "0"),
        Effect("--security-opt apparmor=unconfined --cap-add SYS_ADMIN", MOUNT, "mounted"),
        Effect("--security-opt systempaths=unconfined", "grep -c ' /proc/' /proc/mounts", "0"),
        Effect("--security-opt writable-cgroups=true", CGROUP_MOUNT, ".* rw,.*"),
        Effect("--ipc none", "grep -c ' /dev/shm ' /proc/mounts", "0"),
        SIGNALS_A_CHILD,
    ],
    "privileged": [
        status("--privileged", "CapEff", "@capabilities"),
        status("", "Seccomp", "0"),
        Effect("", MOUNT, "mounted"),
        Effect("", "grep ' /sys ' /proc/mounts", ".* rw,.*"),
        Effect("", "stat -c %F @disk", "block special file"),
        new_device("", 0, DEVICE_ALLOWED),
        SIGNALS_A_CHILD,
    ],
}

# For an engine with `--userns-remap 700000-765535`.
REMAPPED_GROUPS = {
    "remapped": [
        Effect("", "cat /proc/self/uid_map", "0 700000 65536"),
        Effect("", "id -u; stat -c %u /bin/busybox", "0 0"),
        status("", "CapEff", "0+a80425fb"),
        limit("--pids-limit 50", "pids.max=50", "pids.max=50"),
        SIGNALS_A_CHILD,
        *with_apparmor(IS_CONFINED),
    ],
    "exempt from remapping": [
        namespace("--userns host", "user", "@host_user"),
        namespace("--pid host", "pid", "@host_pid"),
    ],
}
