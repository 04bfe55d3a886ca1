"""Which redirects the readiness probe follows, and which answers it accepts."""

import pytest

from sampan.engine.readiness.check import compare_with_success, resolve_redirect
from sampan.engine.sites.checks import CheckedRoute, SiteProbeResult


@pytest.mark.parametrize(
    ("location", "followed"),
    [
        ("login?next=/", "/app/login?next=/"),
        ("https://SHOP.test/app/login", "/app/login"),
        ("", ""),
        ("/app/", "/app/"),
        ("/served-by-another-container", ""),
        ("//sso.test/app/login", ""),
        ("https://[malformed/", ""),
    ],
)
def test_only_redirects_within_the_route_are_followed(location, followed):
    route = CheckedRoute(name="shop.test", port=80, path="/app")
    assert resolve_redirect(route, "/app/", location) == followed


@pytest.mark.parametrize(
    ("status", "location", "is_healthy", "is_ready", "is_worse"),
    [
        (204, "", False, True, False),
        (302, "https://sso.test/", False, True, False),
        (301, "https://shop.test/", True, False, True),
        (400, "", True, False, True),
        (421, "", True, False, True),
        (404, "", False, False, True),
        (404, "", True, True, True),
        (401, "", False, True, True),
        (403, "", False, True, True),
        (500, "", True, False, False),
    ],
)
def test_an_answer_is_compared_with_a_previous_success(
    status, location, is_healthy, is_ready, is_worse
):
    response = SiteProbeResult(status, location=location)
    result = compare_with_success(CheckedRoute("shop.test", 80), response, is_healthy=is_healthy)
    assert (result.is_ready, result.is_worse) == (is_ready, is_worse)
