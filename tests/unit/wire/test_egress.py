"""The grammar of allowlists, and the formats of the objects that have one."""

import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.network.dns import dns
from sampan.wire.extensions.egress import describe_egress_loss, parse_allowlist
from sampan.wire.extensions.egress_formats import add_format_line, strip_format_line
from sampan.wire.extensions.labels import CONTAINER, SERVICE, check_labels


def test_a_rollback_to_one_port_of_an_allowed_host_is_no_loss():
    assert describe_egress_loss("a.test", "a.test:80") == ""
    assert describe_egress_loss("a.test:80", "a.test") == "its egress allowlist has a.test again"


def test_entries_are_normalized():
    text = " B.test.:443,\r\n*.a.test\t[2001:DB8::1]:22, 2001:db8::/32 10.0.0.5/32,PUBLIC,"
    expected = "public,*.a.test,10.0.0.5,2001:db8::/32,[2001:db8::1]:22,b.test:443"
    assert str(parse_allowlist(text)) == expected == str(parse_allowlist(expected))


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        (" , ", "is empty"),
        ("https://x.com/path", "write x.com:443"),
        ("db:5432", "need no entry"),
        ("none,a.test", "remove none"),
        ("*", "write public"),
        ("*.com", "such as"),
        ("a.*.test", "such as"),
        ("a.test:0", "one port"),
        ("a.test:", "one port"),
        ("a.test:443/tcp", "one port"),
        ("10.0.0.5/8", "10.0.0.0/8 for its network"),
        ("10.0.0", "write an address"),
        ("a.test;accept", "such as"),
        pytest.param("a.test " * 1001, "more than 1000", id="too many"),
    ],
)
def test_an_invalid_list_is_refused_with_advice(text, advice):
    with pytest.raises(InvalidArgument, match=advice):
        parse_allowlist(text)


def test_a_wildcard_matches_only_well_formed_subdomains():
    allowlist = parse_allowlist("*.a.test")
    names = ["x.a.test", "_x._y.a.test", "a.test", "xa.test", "x.a.test.b", "x\0.a.test", ".a.test"]
    assert [name for name in names if allowlist.list_matches(name)] == names[:2]


def test_only_labels_that_mean_egress_are_refused():
    for key in (
        "sampan.egress",
        "org.sampan.egres",
        "org.sampan.egress.allow",
        "org.sampam.egress",
    ):
        with pytest.raises(InvalidArgument, match="restricts nothing"):
            check_labels({key: "none"}, CONTAINER)
    with pytest.raises(InvalidArgument, match="--container-label"):
        check_labels({"org.sampan.egress": "none"}, SERVICE)
    for key in ("org.sampan.ingress", "org.sampan.progress", "org.sampan.address"):
        assert "is unknown" in check_labels({key: "1"}, CONTAINER)[0]


def test_only_a_document_with_the_label_gets_a_format_line():
    assert add_format_line(b'{"org.sampan.domain":"a"}', 2) == b'{"org.sampan.domain":"a"}'
    body = b'{"Labels": {"Org.Sampan.Egress": "none"}}'
    assert add_format_line(body, 2) == b"format 2\n" + body
    assert strip_format_line(add_format_line(body, 2), 2) == body
    with pytest.raises(Unsupported, match="format 3"):
        strip_format_line(add_format_line(body, 3), 2)


def test_addresses_are_read_behind_a_cname_and_from_a_truncated_answer():
    query = dns.build_query("a.test", dns.DnsQuestion("", dns.A, 0))
    question = dns.parse_question(query)
    records = [(5, b"\x01b\xc0\x0e"), (dns.A, b"\1\2\3\4"), (dns.A, b"\5\6\7\0")]
    response = dns.build_response(query, question, code=dns.NOERROR, records=records)
    assert dns.list_addresses(response, question) == [b"\1\2\3\4", b"\5\6\7\0"]
    for size in range(len(response)):
        assert dns.list_addresses(response[:size], question) in ([], [b"\1\2\3\4"])
