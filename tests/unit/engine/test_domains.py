import pytest

from sampan.engine.domains.settings import parse_settings
from sampan.engine.domains.sites import DomainSite, keep_slots
from sampan.errors import InvalidArgument


@pytest.mark.parametrize(
    "setting",
    [{"mail": "a@b.example"}, {"email": "a@b.example\n}"}, {"acme": "http://a"}, {"folder": "x"}],
)
def test_a_wrong_setting_is_refused(setting):
    with pytest.raises(InvalidArgument, match=next(iter(setting))):
        parse_settings(setting)


def test_caddys_own_authority_signs_private_names_or_all():
    names = ("localhost", "a.localhost", "a.internal", "internal.example", "notlocalhost.example")
    assert list(map(parse_settings({}).is_internal, names)) == [True] * 3 + [False] * 2
    assert parse_settings({"acme": "internal"}).is_internal("shop.example")


@pytest.mark.parametrize(
    ("known", "wanted", "served"),
    [
        ("127.200.0.1:920 127.200.0.1:921", "127.200.0.1:921", "known"),
        ("127.200.0.1:920", "127.200.0.1:921", "wanted"),
        ("localhost:8000 localhost:8001", "localhost:8001", "wanted"),
    ],
)
def test_only_unused_slots_stay_to_spare_a_reload(known, wanted, served):
    sites = {"known": {"a": DomainSite((*known.split(),))}, "wanted": {"a": DomainSite((wanted,))}}
    assert keep_slots(sites["known"], sites["wanted"]) == sites[served]
