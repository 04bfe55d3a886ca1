"""The company's directory (slapd) as a door of the hub: pages, API, docker's login, tokens."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from sampan.cli.main import main
from sampan.hub.sso.directory import LdapDirectory, LdapUnavailable, _make_clause
from sampan.hub.sso.settings import LdapSettings
from unit.hub.sso.slapd import BASE, SERVICE, SERVICE_PASSWORD, Slapd
from unit.hub.whole import PASSWORD, Tool, Visitor, WholeHub

COMPANY = "ahoy-company-1"


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    with Slapd(tmp_path_factory.mktemp("slapd")) as server:
        for name in ("jane.doe", "bill", "root-admin", "local", "brief"):
            server.add(name)
        server.set_group("sailors", "jane.doe", "bill")
        yield server


def _open(slapd, **more):
    server = {"server": f"ldap-plain://{slapd.address}", "ca": str(slapd.home / "ca.pem")}
    account = {"base": BASE, "bind_dn": SERVICE, "bind_password": SERVICE_PASSWORD}
    return LdapDirectory(LdapSettings(**server | account | more))


@pytest.fixture(scope="module")
def hub(tmp_path_factory, slapd):
    root = tmp_path_factory.mktemp("hub")
    (root / "logins.toml").write_text(f"""
        [ldap]
        server = "ldap://127.0.0.1:{slapd.port}"
        base = "ou=people,{BASE}"
        filter = "(&(objectClass=person)(uid={{name}}))"
        bind-dn = "{SERVICE}"
        bind-password = "{SERVICE_PASSWORD}"
        ca = "{slapd.home / "ca.pem"}"
        [[teams]]
        group = "cn=sailors,ou=groups,{BASE}"
        team = "yard/crew"
    """)
    with WholeHub(root, "local", admin="root-admin") as hub:
        hub.organise("yard", "root-admin")
        yield hub


@pytest.mark.parametrize("scheme", ["ldap", "ldaps", "ldap-plain"])
def test_users_are_found_by_search_and_authenticated_by_password(slapd, scheme):
    port = slapd.tls_port if scheme == "ldaps" else slapd.port
    directory = _open(slapd, server=f"{scheme}://127.0.0.1:{port}")
    jane = directory.authenticate("jane.doe", COMPANY)
    assert (jane.name, jane.full_name) == ("jane.doe", "jane.doe X")
    assert jane.email == "jane.doe@yard.example"
    assert "sailors" in jane.groups
    assert (
        directory.authenticate("jane.doe", "wrong")
        is directory.authenticate("jane.doe", "")
        is None
    )
    for name in ("nobody", "*", "jane.doe)(uid=*", "jane.d*", "", "jane.doe\0"):
        assert directory.authenticate(name, COMPANY) is None, name


def test_users_are_bound_by_a_dn_template(slapd):
    template = f"uid={{name}},ou=people,{BASE}"
    directory = _open(slapd, base="", bind_dn="", template=template)
    assert directory.authenticate("bill", COMPANY).email == "bill@yard.example"
    assert directory.authenticate("bill", "wrong") is None
    assert directory.authenticate("bill,ou=people", COMPANY) is None
    assert not directory.can_list


def test_groups_that_list_their_members(slapd):
    groups = {"groups_attribute": "none", "groups_base": f"ou=groups,{BASE}"}
    assert "sailors" in _open(slapd, **groups).authenticate("bill", COMPANY).groups
    assert not _open(slapd, **groups).authenticate("local", COMPANY).groups


def test_a_server_with_a_mismatched_certificate_gets_no_password(slapd):
    directory = _open(slapd, server=f"ldaps://127.0.0.1:{slapd.tls_port}", ca="")
    with pytest.raises(LdapUnavailable, match="certificate"):
        directory.authenticate("bill", COMPANY)


def test_the_ldap_password_works_for_the_web_ui_and_docker_login(hub):
    assert hub.knock("jane.doe", COMPANY).status == 200
    assert hub.knock("jane.doe", "wrong").status == 401
    visitor = Visitor(hub)
    visitor.submit("/login", name="Jane.Doe@yard.example", password=COMPANY, next="/u/yard/members")
    assert '<span class="badge">crew</span>' in visitor.page
    assert "its password is changed there" in visitor.open("/settings")
    refused = visitor.send("/settings/password", password=COMPANY, new_password="other-Pass-9")
    assert refused.status == 409, "a second password would never count"


def test_local_accounts_keep_their_passwords(hub):
    for name in ("root-admin", "local"):
        assert Tool(hub, name, PASSWORD).header
        assert hub.knock(name, COMPANY).status == 401


def test_a_user_removed_from_ldap_loses_tokens_and_sessions_until_added_again(hub, slapd):
    tool = Tool(hub, "brief", COMPANY)
    token = tool.make_token("repo:read", "ci").json["token"]
    hub.services.authenticator.directory.synchronize()
    assert hub.knock("brief", token).status == 200
    slapd.remove("brief")
    hub.services.authenticator.directory.synchronize()
    assert hub.knock("brief", token).status == 401
    assert tool.get("/v2/user").status == 401
    assert Tool(hub, "local", PASSWORD).header
    slapd.add("brief")  # a new entry: another person as far as anybody knows
    hub.services.authenticator.directory.synchronize()
    assert hub.knock("brief", token).status == 401
    assert hub.knock("brief", COMPANY).status == 401
    Visitor(hub, "root-admin").send("/admin/users/brief/unlink")
    assert Tool(hub, "brief", COMPANY).header, "an administrator gives them the account"
    assert hub.knock("brief", token).status == 401, "not the other's tokens"


def test_users_are_looked_up_in_a_directory_larger_than_the_search_size_limit(tmp_path):
    names = ["jane", "bill", "doe", "o'hara", "a.b", "last"]
    with Slapd(tmp_path, most=2) as slapd:
        for name in names:
            slapd.add(name)
        directory = _open(slapd, base=f"ou=people,{BASE}")
        subjects = [directory.authenticate(name, COMPANY).subject for name in names]
        assert {person.name for person in directory.find_users(subjects)} == set(names)
        slapd.remove("bill")
        assert {person.name for person in directory.find_users(subjects)} == set(names) - {"bill"}
        assert directory.find_users([subjects[1]]) == [], "others are there: only bill has left"
        nobody = _open(slapd, base=f"ou=groups,{BASE}")
        with pytest.raises(LdapUnavailable, match="returned no users"):
            nobody.find_users(subjects)


@pytest.mark.parametrize(
    ("subject", "clause"),
    [
        ("8f5a0f0c-9c4f-103f", "(entryUUID=8f5a0f0c-9c4f-103f)"),
        ("0a28ff", r"(objectGUID=\0a\28\ff)"),
        ("uid=jane,ou=people", "(uid=jane)"),
        (r"cn=doe\2c j\c3\a9r\c3\b4me (x),ou=people", r"(cn=doe* j*r*me \28x\29)"),
        (r"cn=a\+b+uid=7,ou=people", "(cn=a*b)"),
    ],
)
def test_each_server_type_is_queried_by_its_user_id_attribute(subject, clause):
    assert _make_clause(subject) == clause


def test_settings_are_tested_through_the_cli(hub, capsys):
    def run(*words):
        status = main(["hub", "logins", "--root", hub.services.root_path, *words], {})
        return status, capsys.readouterr()

    status, said = run("--person", "jane.doe")
    assert status == 0
    assert "jane.doe: jane.doe X, email jane.doe@yard.example" in said.out
    assert "yard/crew: group cn=sailors" in said.out
    status, said = run("--person", "nobody")
    assert (status, "nobody was not found" in said.err) == (1, True)


def test_groups_are_synced_without_a_sign_in(hub, slapd):
    Tool(hub, "bill", COMPANY)
    admin = Visitor(hub, "root-admin")
    assert 'href="/u/bill"' in admin.open("/u/yard/teams/crew")
    slapd.remove_group("sailors")
    slapd.set_group("sailors", "jane.doe")
    hub.services.authenticator.directory.synchronize()
    assert 'href="/u/bill"' not in admin.open("/u/yard/members")


def test_a_hanging_ldap_server_does_not_block_local_accounts(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:  # takes connections, says nothing
        (tmp_path / "logins.toml").write_text(
            f'[ldap]\nserver = "ldap-plain://127.0.0.1:{silent.getsockname()[1]}"\n'
            f'base = "{BASE}"\ntimeout = 1\n'
        )
        with WholeHub(tmp_path, "local") as hub, ThreadPoolExecutor(12) as pool:
            waiting = [pool.submit(hub.knock, f"somebody-{n}", COMPANY) for n in range(12)]
            assert Tool(hub, "local", PASSWORD).header
            assert [future.result().status for future in waiting] == [503] * 12
            visitor = Visitor(hub)
            visitor.submit("/login", name="jane", password=COMPANY)
            assert "directory is unavailable" in visitor.page
