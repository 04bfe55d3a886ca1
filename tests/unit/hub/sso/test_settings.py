"""logins.toml as people save it, and what is said about mistakes."""

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.sso.settings import LoginSettings, load_login_settings

MAIL = '[mail]\nserver = "smtps://mail.example.org"\nfrom = "hub@example.org"\n'


def test_windows_editors_and_secrets_in_files(tmp_path):
    path = tmp_path / "logins.toml"
    text = MAIL + 'password-file = "secret"\n'
    path.write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    (tmp_path / "secret").write_bytes(b"ahoy \r\n")
    assert load_login_settings(path).mail.password == "ahoy "


def test_a_missing_file_means_no_settings_unless_it_was_given_explicitly(tmp_path):
    assert load_login_settings(tmp_path / "none", must_exist=False) == LoginSettings()
    with pytest.raises(InvalidArgument, match="no such file"):
        load_login_settings(tmp_path / "none")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[mail", "end of a table"),
        ("[male]", "unknown field `male`"),
        (MAIL + 'pasword = "x"', "unknown field `pasword`"),
        (MAIL + 'password-file = "none"', "No such file"),
        ('[mail]\nserver = "mail.example.org"\nfrom = "a@b.c"', "smtps://HOST"),
        ('[mail]\nserver = "smtp://x"\nfrom = "hub"', "from: an email address"),
        ("[mail]\nserver = 25", "Expected `str`"),
        ('[oidc]\nissuer = "id.example"\nclient-id = "x"', "http or https"),
        ('[oidc]\nissuer = "https://x"\nclient-id = "x"\nscopes = ["email"]', "openid is needed"),
        ('[oidc]\nissuer = "https://x"\nclient-id = "x"\nlink = "all"', "Invalid enum value"),
        ('[ldap]\nserver = "ldaps://x"', "base"),
        (
            '[ldap]\nserver = "ldaps://x"\nbase = "o=x"\nfilter = "(uid=bob)"',
            "{name} for the username",
        ),
        ('[[teams]]\ngroup = "a"\nteam = "crew"', "ORGANISATION/TEAM"),
    ],
)
def test_errors_include_the_file_name(tmp_path, text, said):
    path = tmp_path / "logins.toml"
    path.write_text(text)
    with pytest.raises(InvalidArgument) as caught:
        load_login_settings(path)
    assert caught.value.message.startswith(f"{path}: ")
    assert said in caught.value.message
