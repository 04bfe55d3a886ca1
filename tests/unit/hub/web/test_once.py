"""Forms that come twice, and forms that come too late."""

from concurrent.futures import ThreadPoolExecutor

from unit.hub.whole import PASSWORD, Tool, Visitor


def _twice(visitor, path, **fields):
    """The same form again, before the first answer is there."""
    other = Visitor(visitor.hub)
    other.cookies = dict(visitor.cookies)
    other.page = visitor.page
    with ThreadPoolExecutor(2) as pool:
        sent = [
            pool.submit(browser.send, path, follow=False, **fields) for browser in (visitor, other)
        ]
        return [future.result() for future in sent], other


def test_a_double_click_creates_one_repository_and_reports_success(eve):
    eve.open("/new")
    answers, _ = _twice(eve, "/new", name="clicked")
    assert [answer.headers["Location"] for answer in answers] == ["/r/eve/clicked?note=created"] * 2


def test_a_double_click_makes_one_token_and_shows_it(harbour, eve):
    eve.open("/settings/tokens")
    answers, _ = _twice(eve, "/settings/tokens", label="clicked", scope="repo:read", life="30")
    assert answers[0].body == answers[1].body
    assert b"smp_pat_" in answers[0].body
    labels = Tool(harbour, "eve").get("/v2/access-tokens").json["results"]
    assert [label["token_label"] for label in labels].count("clicked") == 1


def test_a_double_click_signs_up_and_in(harbour):
    visitor = Visitor(harbour)
    visitor.open("/signup")
    answers, other = _twice(visitor, "/signup", name="clicker", password=PASSWORD)
    assert [answer.status for answer in answers] == [303, 303]
    assert other.open("/settings").status == visitor.open("/settings").status == 200


def test_refused_and_later_submissions_are_processed_again(eve):
    eve.open("/new")
    for _ in range(2):
        assert eve.send("/new", name="NOT A NAME").status == 400
    eve.send("/new", name="toggled")
    for on in ("yes", "no", "yes"):
        eve.send("/r/eve/toggled/star", on=on)
    assert "Starred" in eve.page


def test_a_form_with_an_expired_session_redirects_back_after_sign_in(eve):
    eve.open("/new")
    body = f"form_token={eve.form_token}&name=late".encode()
    eve.cookies.pop("sampan_session")
    answer = eve.send("/new", follow=False, name="late")
    assert answer.headers["Location"] == "/login?next=%2F&note=sign-in"
    kind = "application/x-www-form-urlencoded"
    page = "http://hub.example/new?namespace=eve"
    answer = eve._call("POST", "/new", body, Content_Type=kind, Referer=page)
    assert answer.headers["Location"] == "/login?next=%2Fnew%3Fnamespace%3Deve&note=sign-in"
    assert "nothing has been changed yet" in eve.open(answer.headers["Location"])
    answer = eve.send("/login", follow=False, name="eve", password=PASSWORD, next="/new")
    assert answer.status == 303
