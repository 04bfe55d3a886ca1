"""Lines of a site's file that defeat a guard are named, and sound files pass."""

import pytest

from sampan.engine.domains.snippet_checks import explain_bypassed_restriction

STRANGERS = "@out {\n not remote_ip 10.0.0.0/8\n}\n"
FILES = "handle_path /files/* {\n file_server\n}\n"
NOON = 'handle_errors {\n respond "Back at noon" 503\n}\n'


@pytest.mark.parametrize(
    ("snippet", "fault"),
    [
        (f"{STRANGERS}abort @out\n{FILES}", "line 4 doesn't protect the `handle_path` of line 5"),
        (f'respond @out "no {{\n" 403 # {{\n{FILES}{STRANGERS}', "of line 3"),
        (f"# a page\n{NOON}", "line 2 also replaces the password prompt"),
    ],
)
def test_a_bypassed_restriction_is_reported(snippet, fault):
    assert fault in explain_bypassed_restriction(snippet, has_login=True)


@pytest.mark.parametrize(
    "snippet",
    [
        f"{STRANGERS}{FILES}abort @out",
        f"{STRANGERS}handle @out {{\n abort\n}}\n{FILES}",
        f"{STRANGERS}abort @out\nhandle {{\n abort @out\n file_server\n}}",
        f"{STRANGERS}abort @out\nhandle /old {{\n rewrite * /new\n}}",
        f"@old path /old\nrespond @old 410\n{FILES}",
        "handle_errors {\n rewrite * /error.html\n file_server\n}",
        "handle_errors 502 {\n respond 503\n}",
        "handle_errors {\n @down expression {err.status_code} >= 500\n respond @down 503\n}",
    ],
)
def test_a_sound_snippet_passes(snippet):
    assert not explain_bypassed_restriction(snippet, has_login=True)


def test_a_site_without_basic_auth_may_replace_every_error_page():
    assert not explain_bypassed_restriction(NOON, has_login=False)


def test_a_narrow_restriction_does_not_hide_an_earlier_one():
    narrow = "@admin {\n path /admin*\n not remote_ip ::1\n}\nabort @admin\n"
    snippet = f"{STRANGERS}abort @out\n{narrow}{FILES}"
    assert "line 4 doesn't protect" in explain_bypassed_restriction(snippet, has_login=False)


@pytest.mark.parametrize(
    ("condition", "handled", "is_defeated"),
    [
        ("path /admin* /metrics", "/static/*", False),
        ("path /admin/*", "/robots.txt", False),
        ("path /metrics /Admin*", "/admin/files/*", True),
        ("path /api/admin*", "/api/*", True),
        ("path /admin* *.php", "/static/*", True),
        ("path /admin*", "", True),
        ("not path /public*", "/static/*", True),
        ("not {\npath /public*\n}", "/static/*", True),
    ],
)
def test_a_block_bypasses_a_restriction_only_on_its_paths(condition, handled, is_defeated):
    guard = f"@outside {{\n{condition}\nnot remote_ip 10.0.0.0/8\n}}\nrespond @outside 403\n"
    block = f"handle {handled} {{\nfile_server\n}}\n"
    assert bool(explain_bypassed_restriction(guard + block, has_login=False)) == is_defeated
