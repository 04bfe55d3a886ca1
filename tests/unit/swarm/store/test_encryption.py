from unittest.mock import AsyncMock, Mock

import pytest

from sampan.swarm import model
from sampan.swarm.store.encryption import (
    NewerRecord,
    ObjectCipher,
    UndecryptableRecord,
    generate_data_key,
)
from sampan.swarm.store.replica import PREFIX, Replica, encode_base64
from sampan.wire.services import ServiceContainer, ServiceSpec, TaskSpec
from sampan.wire.swarm import SecretSpec

SECRET = model.Secret(id="i", version=7, spec=SecretSpec(Name="n", Data="aGlkZGVu"))


def test_only_the_right_key_decrypts_a_value():
    key = generate_data_key()
    sealed = ObjectCipher([key]).encrypt("/k", SECRET)
    assert b"aGlkZGVu" not in sealed
    opened = ObjectCipher([key]).decrypt("/k", "secret", sealed, 9)
    assert (opened.spec, opened.version) == (SECRET.spec, 9)
    with pytest.raises(UndecryptableRecord):
        ObjectCipher([generate_data_key()]).decrypt("/k", "secret", sealed, 9)


def test_a_value_decrypts_only_under_its_own_store_key():
    sealer = ObjectCipher([generate_data_key()])
    with pytest.raises(UndecryptableRecord):
        sealer.decrypt("/other", "secret", sealer.encrypt("/k", SECRET), 9)


def test_an_older_key_still_decrypts():
    old = generate_data_key()
    new = generate_data_key()
    sealed = ObjectCipher([old]).encrypt("/k", SECRET)
    both = ObjectCipher([old, new])
    assert both.decrypt("/k", "secret", sealed, 1).id == "i"
    with pytest.raises(UndecryptableRecord):
        ObjectCipher([old]).decrypt("/k", "secret", both.encrypt("/k", SECRET), 1)


@pytest.mark.parametrize("damaged", [b"", b"\x01short", b"\x02" + b"x" * 60])
def test_corruption_is_detected(damaged):
    with pytest.raises(UndecryptableRecord):
        ObjectCipher([generate_data_key()]).decrypt("/k", "secret", damaged, 1)


async def test_a_manager_does_not_start_with_a_record_of_a_newer_format():
    cipher = ObjectCipher([generate_data_key()])
    key = f"{PREFIX}secret/i"
    newer = b"\x03" + cipher.encrypt(key, SECRET)[1:]
    stored = {"key": encode_base64(key), "value": encode_base64(newer), "mod_revision": "5"}
    client = Mock(call=AsyncMock(return_value={"header": {"revision": "5"}, "kvs": [stored]}))
    with pytest.raises(NewerRecord, match="newer version of Sampan"):
        await Replica(client, cipher, Mock()).load()


@pytest.mark.parametrize(("labels", "version"), [({}, 1), ({"org.sampan.egress": "none"}, 2)])
def test_only_a_service_with_an_allowlist_has_format_2(labels, version):
    spec = ServiceSpec(TaskTemplate=TaskSpec(ContainerSpec=ServiceContainer(Labels=labels)))
    cipher = ObjectCipher([generate_data_key()])
    sealed = cipher.encrypt("/k", model.Service(id="i", spec=spec))
    assert (sealed[0], cipher.decrypt("/k", "service", sealed, 0).spec) == (version, spec)
