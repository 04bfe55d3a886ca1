"""What a backup says about the swarm of its engine, and the guards that a restore needs."""

from unittest.mock import Mock

import pytest

from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.server import SWARM_COPY, check_security_settings, list_swarm_omissions
from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.lazy_wiring import _list_security_settings
from sampan.errors import Conflict


def make_client(state):
    info = {"Swarm": {"LocalNodeState": state, "ControlAvailable": False}}
    return Mock(get={"/info": info}.get)


def test_a_locked_manager_names_its_missing_or_old_snapshot():
    client = make_client("locked")
    keyring = SavedTree(path="/keyring", stored="/keyring", engine_file=SWARM_COPY + "keyring")
    assert "isn't saved: this manager is locked" in list_swarm_omissions(client, [])[0]
    assert (
        "from an earlier snapshot: this manager is locked"
        in list_swarm_omissions(client, [keyring])[0]
    )


def test_a_worker_reports_nothing_missing():
    assert list_swarm_omissions(make_client("active"), []) == []


def make_setup(ip):
    return Mock(server=Mock(security_settings={"ip": ip}))


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [("127.0.0.1", "192.168.1.2"), ("100.64.0.1", "11.0.0.1"), ("::1", "fd00::1")],
)
def test_a_restore_refuses_only_a_wider_address(narrow, wide):
    with pytest.raises(Conflict, match=f'"ip": "{wide}"'):
        check_security_settings(make_setup(narrow), make_setup(wide))
    check_security_settings(make_setup(wide), make_setup(narrow))


def test_a_new_machine_may_have_another_address_of_the_same_kind(capsys):
    check_security_settings(make_setup("10.0.0.1"), make_setup("192.168.1.2"))
    assert "192.168.1.2" in capsys.readouterr().out


def make_engine(**settings):
    return Mock(server=Mock(security_settings=_list_security_settings(DaemonConfig(**settings))))


@pytest.mark.parametrize("key", ["iptables", "ip6tables"])
def test_ports_that_obeyed_the_hosts_firewall_still_do_after_a_restore(key):
    saved = make_engine(**{key: False})
    with pytest.raises(Conflict, match=f'"{key}": false'):
        check_security_settings(saved, make_engine())
    for engine in (saved, make_engine(iptables=False), make_engine(publish_mode="firewall")):
        check_security_settings(saved, engine)
