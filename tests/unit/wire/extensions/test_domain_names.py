import pytest

from sampan.wire.extensions.domain_names import normalize_domains, parse_domains
from sampan.wire.extensions.labels import DOMAIN, SERVICE, TASK, check_labels, drop_inherited


@pytest.mark.parametrize(
    ("typed", "tidy"),
    [
        (" Shop.Example.COM. , www.example.com:8080,", "shop.example.com,www.example.com:8080"),
        ("https://shop.example.com/", "shop.example.com"),
        ("Bücher.example,straße.example", "xn--bcher-kva.example,xn--strae-oqa.example"),
        ("localhost,localhost", "localhost"),
        ("", ""),
        ("A.example:81/Api/v1/, a.example/x, a.example/X", "a.example:81/Api/v1,a.example/x"),
    ],
)
def test_names_are_read_as_people_type_them(typed, tidy):
    assert normalize_domains(typed) == tidy


@pytest.mark.parametrize(
    "text",
    [
        *("shop", "192.0.2.1", "*.a.example", "a.example/../b", "http://a.example", "-a.example"),
        *("a.example b.example", "a.example\nb.example", "{$HOME}.example", "ä {.example"),
        *("a.example/*", "a.example/a b", "a.example//a", "a.example/{x}", "a.example/a:80"),
        *("a.example:0", "a.example:65536", "a.example:1,a.example:2", f"{'a' * 64}.example"),
    ],
)
def test_invalid_domains_are_refused(text):
    with pytest.raises(ValueError, match=r"\S"):
        parse_domains(text)


@pytest.mark.parametrize("place", [SERVICE, TASK])
def test_services_of_a_swarm_are_accepted(place):
    assert check_labels({DOMAIN: "a.example"}, place) == []


def test_a_container_never_inherits_the_domain_label_of_its_image():
    assert drop_inherited({DOMAIN: "a.example"}, {DOMAIN: "a.example"}) == {}
