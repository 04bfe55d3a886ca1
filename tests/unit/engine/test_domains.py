import pytest

from sampan.engine.domains.settings import parse_settings
from sampan.errors import InvalidArgument


@pytest.mark.parametrize(
    "setting",
    [{"mail": "a@b.example"}, {"email": "a@b.example\n}"}, {"acme": "http://a"}, {"folder": "x"}],
)
def test_a_wrong_setting_is_refused(setting):
    with pytest.raises(InvalidArgument, match=next(iter(setting))):
        parse_settings(setting)


def test_the_internal_caddy_ca_signs_private_domains_or_all_domains():
    names = ("localhost", "a.localhost", "a.internal", "internal.example", "notlocalhost.example")
    assert list(map(parse_settings({}).is_internal, names)) == [True] * 3 + [False] * 2
    assert parse_settings({"acme": "internal"}).is_internal("shop.example")
