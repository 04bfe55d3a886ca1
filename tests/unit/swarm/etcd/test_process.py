import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from sampan.swarm.concurrency import cancel_all
from sampan.swarm.etcd import process
from sampan.swarm.etcd.process import (
    EtcdMissing,
    EtcdProcess,
    MemberSettings,
    NodeTlsFiles,
    make_arguments,
)
from simulation.virtual import until


def settings(data_dir=Path("/d"), **more):
    peer = {"peer_listen": "0.0.0.0:2", "peer_advertise": "192.0.2.1:2"}
    return MemberSettings(name="n", data_dir=data_dir, client_port=1, **peer, **more)


def test_clients_are_served_on_loopback_alone():
    words = make_arguments(settings())
    assert "--listen-client-urls=http://127.0.0.1:1" in words
    assert "--initial-cluster=n=http://192.0.2.1:2" in words
    assert "--force-new-cluster" not in words


def test_with_certificates_peers_must_be_managers():
    files = NodeTlsFiles(Path("/c"), Path("/k"), Path("/r"))
    words = make_arguments(settings(tls=files, joins=True), force_new_cluster=True)
    assert "--peer-cert-allowed-hostname=swarm-manager" in words
    assert {"--client-cert-auth", "--peer-client-cert-auth", "--force-new-cluster"} <= set(words)
    assert "--listen-peer-urls=https://0.0.0.0:2" in words
    assert "--initial-cluster-state=existing" in words


def test_missing_etcd_gets_an_install_hint(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(EtcdMissing) as refused:
        asyncio.run(EtcdProcess(settings(data_dir=tmp_path)).run())
    assert "etcd" in refused.value.hint


# As Go's flags do it: an unknown one ends the program.
ETCD = """#!/bin/sh
[ "$1" = --version ] && echo "etcd Version: {version}" && exit
for word in "$@"; do
    [ "$word" = --{refused}peer-skip-client-san-verification ] && exit 2
done
echo started >> "$0.starts"
exec sleep 60
"""


@pytest.mark.parametrize(
    ("version", "refused"),
    [("3.4.23", ""), ("3.5.9", ""), ("3.6.1", "nothing"), ("3.7.1", "experimental-")],
)
def test_a_renamed_flag_uses_the_name_that_the_installed_etcd_supports(
    monkeypatch, tmp_path, version, refused
):
    script = ETCD.format(version=version, refused=refused)
    files = NodeTlsFiles(Path("/c"), Path("/k"), Path("/r"))
    asyncio.run(run_until_started(monkeypatch, tmp_path, script, 1, tls=files))


def test_an_exited_process_is_restarted_and_its_output_is_kept(monkeypatch, tmp_path):
    monkeypatch.setattr(process, "MIN_BACKOFF_S", 0.01)
    script = '#!/bin/sh\necho x >> "$0.starts"\necho broken >&2\nexit 3\n'
    assert asyncio.run(run_until_started(monkeypatch, tmp_path, script, 3)).pid is None
    assert process._parse_log_line('{"level":"fatal","msg":"a","error":"b"}') == "a: b"


def test_a_process_that_ignores_its_stop_is_killed(monkeypatch, tmp_path):
    monkeypatch.setattr(process, "STOP_TIMEOUT_S", 0.05)
    script = '#!/bin/sh\ntrap "" TERM\necho x >> "$0.starts"\nexec sleep 60\n'
    assert asyncio.run(run_until_started(monkeypatch, tmp_path, script, 1)).pid is None


async def run_until_started(monkeypatch, folder, script, times, **more):
    """Run the script as etcd, until it has noted so many starts."""
    program = folder / "etcd"
    starts = folder / "etcd.starts"
    program.write_text(script)
    program.chmod(0o755)
    starts.touch()
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    etcd = EtcdProcess(settings(data_dir=folder / "data", **more))
    running = asyncio.ensure_future(etcd.run())
    await until(lambda: len(starts.read_text().split()) >= times, 60)
    await cancel_all([running])
    return etcd


def test_a_single_member_has_a_slow_heartbeat_until_a_second_joins():
    lone = EtcdProcess(settings(is_alone=True))
    assert "--heartbeat-interval=150" in make_arguments(lone.settings)
    assert [lone.switch_to_cluster_timing(), lone.switch_to_cluster_timing()] == [True, False]
    assert "--heartbeat-interval=50" in make_arguments(lone.settings)


async def test_a_leader_log_line_ends_the_idle_wait_and_is_not_kept_as_an_error():
    member = EtcdProcess(settings())
    log = asyncio.StreamReader()
    listening = asyncio.ensure_future(member._read_stderr(SimpleNamespace(stderr=log)))
    await asyncio.sleep(10)
    resting = asyncio.ensure_future(member.wait_for_leader_event(1000))
    log.feed_data(b'{"level":"info","msg":"compacted"}\n')
    await asyncio.sleep(10)
    assert not resting.done()
    log.feed_data(b'{"level":"info","msg":"a lost leader b"}\n{"level":"error","msg":"full"}\n')
    await until(resting.done, 0.1)
    assert member.error_output == "full"
    await cancel_all([listening])
