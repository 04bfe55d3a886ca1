"""The names of accounts that single sign-on makes."""

import pytest

from sampan.hub.accounts import users
from sampan.hub.sso.identities import (
    AccountNameTaken,
    AdmissionRules,
    Person,
    admit,
    to_account_name,
)
from unit.hub.whole import WholeHub

RULES = AdmissionRules("oidc", "name", make_accounts=True)


@pytest.mark.parametrize(
    ("name", "spelled"),
    [
        ("Jane.Doe@example.org", "jane.doe"),
        ("J\u00fcrgen Gro\u00df", "jurgen-gross"),
        ("caf\u00e9", "cafe"),
        ("cafe\u0301", "cafe"),
        ("\u0141ukasz \u00d8deg\u00e5rd", "lukasz-odegard"),
        ("\u0110\u1eb7ng", "dang"),
        ("\u0130nci", "inci"),
        ("O\u2019Hara", "o-hara"),
        ("\uff21\uff22\uff11", "ab1"),
        ("\u738b\u4f1f", ""),
        ("\u738b wei", ""),
        ("\u0418\u0432\u0430\u043d7", ""),
        ("\u0e2a\u0e21\u0e0a\u0e31\u0e22", ""),
    ],
)
def test_usernames_are_converted_to_ascii(name, spelled):
    assert to_account_name(name) == spelled


def test_a_non_latin_username_falls_back_to_the_email_address(tmp_path):
    with WholeHub(tmp_path, "muller wang.wei") as hub:

        def come(name, address):
            person = Person(name, name, address)
            return hub.write(admit, RULES, person).name

        assert come("\u738b\u82b3", "Wang.Fang@example.org") == "wang.fang"
        for name, address in (("m\u00fcller", ""), ("\u738b\u4f1f", "wang.wei@example.org")):
            with pytest.raises(AccountNameTaken):  # whatever `link` says: they are called otherwise
                come(name, address)
        assert come("muller", "") == "muller"
        assert hub.read(users.get, "muller").by_oidc
