"""The restore test says `works` only with evidence."""

import pytest

from integration.backup.scenes import list_backups, make_repository
from integration.engine.scenes import refuse
from integration.harness import BUSYBOX, eventually
from integration.internet.authority import WebServer

# Like s6 or supervisord, the loop keeps the container running although its server cannot start.
SUPERVISED = "while :; do [ -e /d/damaged ] || httpd -f -h /d; sleep 0.2; done"
SHORT_TIMEOUT = "-lorg.sampan.update.timeout=1s"
# Listens whatever its data is, but answers with the status in its volume.
RESPONDER = """
printf 'while read -r line && [ ${#line} -gt 1 ]; do :; done
printf "HTTP/1.0 $(cat /d/status) -\\\\r\\\\n\\\\r\\\\n"' >/respond
exec nc -ll -p 3000 -e sh /respond
"""


def start_server(engine, name, script, *flags):
    flags = ("--name", name, f"-v{name}:/d", "--stop-signal=KILL", *flags)
    engine.docker("run", "-d", *flags, BUSYBOX, "sh", "-c", script)
    eventually(lambda: "LISTEN" in engine.docker("exec", name, "netstat", "-ltn").stdout)


def back_up_and_test(engine):
    engine.sampan("backup")
    return engine.sampan("backup", "test").stdout


def test_each_result_names_its_evidence(engine):
    start_server(engine, "published", SUPERVISED, "-p127.0.0.1::80", "-p127.0.0.1::81")
    start_server(engine, "unpublished", SUPERVISED)
    start_server(engine, "checked", SUPERVISED, "--health-cmd=true")
    start_server(engine, "dumped", SUPERVISED, "-lorg.sampan.backup.dump=echo rows")
    engine.docker("network", "create", "together")
    for name in ("published", "unpublished", "checked", "dumped"):
        engine.docker("network", "connect", "together", name)
    output = back_up_and_test(engine)
    assert "Container published: works (listens on port 80)" in output
    assert "Container checked: works (is healthy)" in output
    assert "Container dumped: works (its dump succeeds)" in output
    assert "Container unpublished: not verified: it runs, but has no health check" in output
    assert output.endswith("passed the test; 1 not verified\n")
    assert list_backups(engine)[0]["Test"] == "passed, 1 not verified"


def test_a_dead_server_fails_the_test_only_if_it_was_verified_before(engine):
    start_server(engine, "app", SUPERVISED, "-p127.0.0.1::80", SHORT_TIMEOUT)
    damage = engine.home / "data/volumes/app/_data/damaged"
    damage.touch()
    assert "app: not verified: it doesn't listen on port 80" in back_up_and_test(engine)

    damage.unlink()
    engine.docker("rm", "-f", "app")
    start_server(engine, "app", SUPERVISED, "-p127.0.0.1::80")
    assert "app: works" in back_up_and_test(engine)

    engine.docker("rm", "-f", "app")
    start_server(engine, "app", SUPERVISED, "-p127.0.0.1::80", SHORT_TIMEOUT)
    damage.touch()
    engine.sampan("backup")
    engine.docker("stop", "app")  # without a running original, any published port is required
    error = refuse(engine.sampan, "backup", "test")
    assert "app: doesn't listen on port 80, but it worked in an earlier test" in error


@pytest.mark.timeout(120)
def test_a_copy_must_answer_its_domain_even_if_it_listens_and_dumps(tmp_path):
    with WebServer().running() as server:
        labels = ("-lorg.sampan.domain=app.internal:3000", "-lorg.sampan.backup.dump=echo rows")
        timeout = "-lorg.sampan.update.timeout=6s"  # the copy must listen before the last probe
        start_server(server, "app", RESPONDER, *labels, "-p3000", timeout)
        status = server.home / "data/volumes/app/_data/status"
        status.write_text("500")
        server.sampan("backup", "--to", *make_repository(tmp_path))
        status.write_text("200")
        output = server.sampan("backup", "test").stdout
        assert "app: not verified: it fails the probe of app.internal" in output
        assert "status 500" in output

        server.docker("rm", "-f", "app")
        start_server(server, "app", RESPONDER, *labels)
        assert "app: works (answers GET / with status 200; " in back_up_and_test(server)
