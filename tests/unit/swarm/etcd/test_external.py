import asyncio

import pytest

from sampan.errors import InvalidArgument
from sampan.swarm.etcd.client import EtcdUnavailable
from sampan.swarm.etcd.external import DEFAULT_PREFIX, ExternalEtcd, parse_external_etcd


def configured(*endpoints, **settings):
    given = {"prefix": "", "ca": "", "certificate": "", "key": "", **settings}
    return parse_external_etcd(endpoints, **given)


def test_without_endpoints_there_is_no_external_etcd():
    assert configured() is None


def test_the_prefix_ends_with_a_slash():
    assert configured("http://10.0.0.1:2379").prefix == DEFAULT_PREFIX
    assert configured("http://10.0.0.1:2379", prefix="/teams/a").prefix == "/teams/a/"
    assert configured("http://10.0.0.1:2379", prefix="/teams/a/").prefix == "/teams/a/"


@pytest.mark.parametrize(
    ("endpoints", "settings"),
    [
        ((), {"prefix": "/x/"}),
        ((), {"ca": "/ca.pem"}),
        (("10.0.0.1:2379",), {}),
        (("http://10.0.0.1:2379", "http://"), {}),
        (("http://10.0.0.1:2379/v3",), {}),
        (("http://10.0.0.1:2379",), {"prefix": "x/"}),
        (("http://10.0.0.1:2379",), {"prefix": "/"}),
        (("https://10.0.0.1:2379",), {"certificate": "/c.pem"}),
        (("https://10.0.0.1:2379",), {"key": "/k.pem"}),
        (("https://10.0.0.1:2379",), {"user": "sampan"}),
        (("https://10.0.0.1:2379",), {"password_file": "/p"}),
        ((), {"user": "sampan", "password_file": "/p"}),
    ],
)
def test_invalid_settings_are_refused(endpoints, settings):
    with pytest.raises(InvalidArgument):
        configured(*endpoints, **settings)


async def _asked(etcd):
    client = etcd.create_client()
    try:
        await client.call("/v3/kv/range", {})
    finally:
        await client.close()


def test_missing_certificates_are_reported(tmp_path):
    missing = str(tmp_path / "ca.pem")
    with pytest.raises(EtcdUnavailable, match=r"ca\.pem|No such file"):
        asyncio.run(_asked(ExternalEtcd(("https://127.0.0.1:1",), ca=missing)))


def test_an_unreadable_password_file_is_reported(tmp_path):
    missing = str(tmp_path / "password")
    etcd = ExternalEtcd(("http://127.0.0.1:1",), user="sampan", password_file=missing)
    with pytest.raises(EtcdUnavailable, match=r"its password can't be read: .*No such file"):
        asyncio.run(_asked(etcd))
