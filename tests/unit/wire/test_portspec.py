"""`-p` and Compose's short ports are read by one grammar, with Docker's words for what is wrong."""

import pytest

from sampan.wire.portspec import BadPort, parse_published


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ("80", [("", "", 80, "tcp")]),
        ("[::1]:53:53/UDP", [("::1", "53", 53, "udp")]),
        ("::1:8080:80", [("::1", "8080", 80, "tcp")]),
        ("127.0.0.1::80", [("127.0.0.1", "", 80, "tcp")]),
        ("90-91:80-81", [("", "90", 80, "tcp"), ("", "91", 81, "tcp")]),
        ("8000-8010:80", [("", "8000-8010", 80, "tcp")]),
    ],
)
def test_port_specs_are_parsed(spec, expected):
    ports = parse_published(spec)
    assert [(port.address, port.host, port.target, port.protocol) for port in ports] == expected


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ("", "no port specified: <empty>"),
        ("x:80", "invalid hostPort: x"),
        ("80-70", "invalid containerPort: 80-70"),
        ("99999:80", "invalid hostPort: 99999"),
        ("70000", "invalid containerPort: 70000"),
        ("1.2.3:80:80", "invalid IP address: 1.2.3"),
        ("1-3:80-81", "invalid ranges specified for container and host Ports: 80-81 and 1-3"),
        ("80/foo", "invalid proto: foo"),
    ],
)
def test_error_messages_match_docker(spec, message):
    with pytest.raises(BadPort) as caught:
        parse_published(spec)
    assert caught.value.message == message
