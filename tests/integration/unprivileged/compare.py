"""Time `run --rm busybox true` with root, rootless, and on rootless Podman, in turns.

cd tests; python -m integration.unprivileged.compare FOLDER     of conda-forge's podman
"""

import json
import statistics
import subprocess
import sys
from contextlib import ExitStack

from integration.harness import BUSYBOX, SAMPAN, busybox_rootfs, running_engine
from integration.unprivileged.machines import PATH, Account

ROUNDS = 12
_FIVE_RUNS = """
import json, subprocess, sys, time
def measure():
    begun = time.perf_counter()
    subprocess.run(sys.argv[1:], check=True, stdin=subprocess.DEVNULL)
    time.sleep(0.05)
    return time.perf_counter() - begun - 0.05
print(json.dumps([measure() for _ in range(5)]))
"""
_PODMAN = """
[engine]
runtimes = {{crun = ["{conda}/bin/crun"]}}
conmon_path = ["{conda}/bin/conmon"]
helper_binaries_dir = ["{conda}/lib/podman", "{conda}/libexec/podman", "/usr/bin"]
cgroup_manager = "cgroupfs"
events_logger = "file"
"""


def main(conda):
    timing = (sys.executable, "-c", _FIVE_RUNS)
    run = ("run", "--rm", BUSYBOX, "true")
    with ExitStack() as stack:
        root = stack.enter_context(running_engine())
        commands = {"with root": [*timing, SAMPAN, "-H", root.host, *run]}
        for label, delegated in (("rootless with a cgroup", True), ("rootless", False)):
            account = stack.enter_context(Account(delegated=delegated))
            account.start()
            account.import_busybox()
            commands[label] = account.command(*timing, SAMPAN, *run)
        (account.home / "podman.conf").write_text(_PODMAN.format(conda=conda))
        own = {"CONTAINERS_CONF": account.home / "podman.conf", "PATH": f"{conda}/bin:{PATH}"}
        own["PODMAN_IGNORE_CGROUPSV1_WARNING"] = "1"
        policy = f"--signature-policy={conda}/etc/containers/policy.json"
        account.run("podman", "import", policy, "-", BUSYBOX, stdin=busybox_rootfs(), **own)
        stack.callback(account.run, "podman", "system", "migrate", **own)  # ends its pause process
        commands["rootless Podman"] = account.command(*timing, "podman", *run, **own)
        times = {label: [] for label in commands}
        for _ in range(ROUNDS):
            for label, command in commands.items():
                done = subprocess.run(command, check=True, stdout=subprocess.PIPE)
                times[label] += json.loads(done.stdout)
    for label, found in times.items():
        median, least = statistics.median(found) * 1000, min(found) * 1000
        sys.stdout.write(f"{label:24} median {median:6.1f} ms, least {least:6.1f} ms\n")


if __name__ == "__main__":
    main(sys.argv[1])
