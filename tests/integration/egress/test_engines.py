"""Allowlists across releases, on a rootless engine and in a swarm."""

from contextlib import suppress
from pathlib import Path

import pytest

from integration.egress.internet import API, EVIL, Internet, fetch, label
from integration.harness import BUSYBOX, SAMPAN, Engine, busybox_rootfs, eventually
from integration.swarm.lab import Lab
from integration.unprivileged.machines import ADDRESS, Account
from released.versions import find_program
from support.programs import write_script

pytestmark = pytest.mark.timeout(400)

WITHOUT_EGRESS = "542946c5"


def test_an_earlier_engine_gets_no_label_and_its_containers_are_reported(
    server, internet, tmp_path
):
    earlier = find_program(WITHOUT_EGRESS)
    server.change_command((str(earlier),))
    (tmp_path / "Dockerfile").write_text(f"FROM {BUSYBOX}")
    for command in (
        ("run", label("none"), BUSYBOX),
        ("job", "create", label("none"), "sync", BUSYBOX),
        (
            "service",
            "create",
            "--no-resolve-image",
            "--container-label=org.sampan.egress=none",
            BUSYBOX,
        ),
        ("build", "--build-arg=SAMPAN_EGRESS=none", tmp_path),
    ):
        assert "an egress allowlist" in server.sampan(*command, check=False).stderr
    server.start_idle("web", label("api.test"))

    server.change_command((str(SAMPAN),))
    eventually(
        lambda: (
            "egress of web was found unrestricted" in server.sampan("status", check=False).stdout
        )
    )
    assert "unrestricted until it is restarted" in server.sampan("egress", "web").stdout
    server.docker("restart", "-t0", "web")
    server.docker("exec", "web", "sh", "-c", fetch(EVIL, "api.test"))
    assert internet.requests == ["api.test"]
    eventually(lambda: not server.call("GET", "/sampan/status")["Problems"])

    with pytest.raises(AssertionError, match="written by a newer version"):
        server.change_command((str(earlier),))
    server.change_command((str(SAMPAN),))

    server.remove_containers()
    server.sampan("job", "create", label("none"), "sync", BUSYBOX)
    server.sampan("backup", "--to", tmp_path / "backups", timeout=200)
    with suppress(AssertionError):  # it may answer a ping before it loads the jobs
        server.change_command((str(earlier),))
    assert server.process.wait(120) != 0
    server.change_command((str(SAMPAN),))
    server.sampan("job", "rm", "sync")
    server.change_command((str(earlier),))
    assert "it has format 4" in server.sampan("restore", check=False, timeout=200).stderr
    server.change_command((str(SAMPAN),))


def test_a_runtime_with_its_own_kernel_is_refused(tmp_path):
    runsc = write_script(tmp_path / "runsc", "echo runsc version release-20260101.0")
    with Engine("--add-runtime", f"gvisor={runsc}").running() as engine:
        result = engine.docker("create", "--runtime=gvisor", label("none"), BUSYBOX, check=False)
        assert "with the runtime gvisor" in result.stderr


def test_a_rootless_engine_enforces_the_list_and_keeps_the_host_out_of_public(tmp_path):
    with Account() as machine:
        machine.administer(f"ip address add {API} dev lo; ip address add {EVIL} dev lo")
        netns = Path(f"/proc/{machine.outer}/ns/net")
        with Internet(tmp_path).serving(netns, ADDRESS) as internet:
            machine.start()
            machine.import_busybox()
            for options, reached in (
                ((), [EVIL, "api.test"]),
                ((label("api.test"),), ["api.test"]),
                ((label("public"),), []),  # both addresses are the host's
            ):
                machine.run_script(fetch(EVIL, "api.test"), *options)
                assert internet.take_requests() == reached


def test_tasks_are_restricted_on_every_node_and_avoid_an_earlier_engine(tmp_path):
    lab = Lab(3)
    manager, worker, outdated = lab.nodes
    outdated.program = find_program(WITHOUT_EGRESS)
    with lab, Internet(tmp_path).serving(outdated.netns, outdated.address) as internet:
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form()
        manager.docker("network", "create", "-d", "overlay", "shop")
        manager.docker("secret", "create", "password", "-", stdin="hush")
        listed = f"{outdated.address}:8080"
        script = f"{fetch(outdated.address, listed)}; echo hello >index.html; exec httpd -f"
        manager.docker(
            *(
                "service",
                "create",
                "-d",
                "--name=web",
                "--mode=global",
                "--network=shop",
                "--secret=password",
                "-p=8081:80",
            ),
            *(
                "--no-resolve-image",
                "--stop-signal=KILL",
                f"--container-label=org.sampan.egress={listed}",
            ),
            *(BUSYBOX, "sh", "-c", script),
        )
        eventually(lambda: internet.requests.count(listed) == 2, 120)
        eventually(
            lambda: "engine too old" in manager.docker("service", "ps", "--no-trunc", "web").stdout
        )
        task = eventually(lambda: worker.docker("ps", "-q").stdout).strip()
        request_twice = "wget -qO- http://web/ && wget -qO- http://web/"
        eventually(
            lambda: (
                worker.docker("exec", task, "sh", "-c", request_twice, check=False).stdout
                == "hello\n" * 2
            )
        )
        eventually(
            lambda: (
                outdated.run("curl", "-sm5", f"{manager.address}:8081", check=False).stdout
                == "hello\n"
            )
        )
        assert internet.requests == [listed] * 2
        assert outdated.docker("ps", "-aq").stdout == ""
        assert "blocked" in worker.sampan("egress", "web").stdout
