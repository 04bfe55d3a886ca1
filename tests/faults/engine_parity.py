"""Check the expected output of parity_cases.py on dockerd. Needs `scripts/setup --benches`."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from faults.compose_parity.__main__ import DOCKERD_OPTIONS, enter_new_network
from integration.engine.parity_cases import CASES, run_case
from integration.harness import BUSYBOX, busybox_rootfs, docker_cli
from sampan.linux import libc
from support.dockerd import dockerd
from support.programs import TOOLS


def check_case(name, host):
    script, expected = CASES[name]
    with tempfile.TemporaryDirectory() as scratch:
        config = Path(scratch, ".docker/config.json")
        config.parent.mkdir()
        config.write_text(json.dumps({"cliPluginsExtraDirs": [str(TOOLS / "cli-plugins")]}))
        result = run_case(script, docker_cli(), host, Path(scratch), 8099)
    is_equal = (result.returncode, result.stdout) == (0, expected)
    print(f"equal: {name}" if is_equal else f"DIFFERENT: {name}\n{result.stdout}{result.stderr}")
    return is_equal


def main():
    libc.unshare(libc.CLONE_NEWNS)
    libc.mount("none", "/", "", libc.MS_REC | libc.MS_PRIVATE)
    enter_new_network()
    with dockerd(*DOCKERD_OPTIONS) as engine:
        words = [docker_cli(), "-H", engine.host, "import", "-", BUSYBOX]
        subprocess.run(words, input=busybox_rootfs(), capture_output=True, check=True)
        results = [check_case(name, engine.host) for name in CASES]
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
