import pytest

from sampan.compose.load.canonical import parse_ports
from sampan.compose.load.shellwords import split
from sampan.compose.model.scalars import Bytes, Duration, FileMode, Float32
from sampan.compose.model.volume_spec import BadVolume, parse_volume
from sampan.errors import InvalidArgument
from sampan.wire.portspec import BadPort


def test_ports_become_long_ones():
    """The grammar is that of `-p`: see tests/unit/wire/test_portspec.py."""
    port = {"mode": "ingress", "target": 80, "protocol": "tcp"}
    assert parse_ports("80-81") == [port, port | {"target": 81}]
    outside = {"host_ip": "::1", "published": "8000-8010", "protocol": "udp"}
    assert parse_ports("[::1]:8000-8010:80/UDP") == [port | outside]


def volume(source, target, **options):
    return {"type": "volume", "source": source, "target": target, "volume": options}


def bind(source, target, **options):
    options["create_host_path"] = True
    return {"type": "bind", "source": source, "target": target, "bind": options}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ("/data", {"type": "volume", "target": "/data", "volume": {}}),
        ("/a", {"type": "volume", "target": "/a"}),
        ("vol:/d", volume("vol", "/d")),
        ("vol:/d:nocopy", volume("vol", "/d", nocopy=True)),
        ("${V:-a:b}:/y", volume("${V:-a:b}", "/y")),
        ("./x:/y:ro,z", bind("./x", "/y", selinux="z") | {"read_only": True}),
        (r"C:\x:/y", bind(r"C:\x", "/y")),
    ],
)
def test_volumes(spec, expected):
    assert parse_volume(spec) == expected


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", ()),
        ("  a  b ", ("a", "b")),
        ("sh -c 'a b' \"c d\"", ("sh", "-c", "a b", "c d")),
        (r"a\ b \n '\n'", ("a b", "\n", r"\n")),
        ("'' \"\"", ("", "")),
        ("a'b'c", ("abc",)),
        ("run && rest", ("run",)),
        ("echo $(date +%s) `x y`", ("echo", "$(date +%s)", "`x y`")),
        ('echo "a;b"', ("echo", "a;b")),
        ("x 2>err", ("x",)),
    ],
)
def test_command_lines(text, words):
    assert split(text) == words


@pytest.mark.parametrize(
    ("text", "size"),
    [("1", 1), (5, 5), ("1k", 1024), ("1.5Gb", 1610612736), ("2 MiB", 2097152), ("-1", -1)],
)
def test_sizes(text, size):
    assert Bytes.parse(text) == size


@pytest.mark.parametrize(
    ("text", "nanoseconds", "shown"),
    [
        ("1h1m1s", 3661 * 10**9, "1h1m1s"),
        ("1.5s", 15 * 10**8, "1.5s"),
        ("1500us", 1_500_000, "1.5ms"),
        ("2d", 172_800 * 10**9, "48h0m0s"),
        ("100ns", 100, "100ns"),
        ("-1m", -60 * 10**9, "-1m0s"),
    ],
)
def test_durations(text, nanoseconds, shown):
    assert (Duration.parse(text), str(Duration.parse(text))) == (nanoseconds, shown)


BAD_NUMBERS = ("80-70", "70000", "80-90:1-2", "-1", "+5")
BAD = {
    parse_ports: (*BAD_NUMBERS, "", "x", "80/foo", "1.2.3:80:80", "1:", "8 0"),
    parse_volume: ("", "aa::b", "abc:", "aa:bb:cc:dd", ":/abc"),
    split: ("'a", '"a', "a\\", "a(b)", "`a", "$(a"),
    Bytes.parse: ("5x", "", 1.5),
    Duration.parse: ("5", "", "1y"),
    FileMode.parse: ("9",),
    Float32.parse: ("x",),
}


@pytest.mark.parametrize(("read", "text"), [(read, text) for read in BAD for text in BAD[read]])
def test_bad_values_are_refused(read, text):
    with pytest.raises({parse_ports: BadPort, parse_volume: BadVolume}.get(read, InvalidArgument)):
        read(text)


def test_fractions_keep_single_precision():
    assert str(Float32.parse("0.1")) == "0.1"
    assert str(Float32.parse(2)) == "2"
    assert Float32.parse("0.1") != 0.1


def test_modes_are_octal_text_or_numbers():
    assert (FileMode.parse("0440"), FileMode.parse(0o440)) == (0o440, 0o440)
    assert str(FileMode(0o440)) == "0440"
