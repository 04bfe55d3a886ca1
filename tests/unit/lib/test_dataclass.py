import msgspec
import pytest

from sampan.lib.dataclass import KW_ONLY, asdict, dataclass, field, fields, replace


@dataclass(frozen=True, slots=True)
class Port:
    number: int
    protocol: str = "tcp"

    @property
    def text(self):
        return f"{self.number}/{self.protocol}"


@dataclass(slots=True, eq=False, repr=False)
class Publisher:
    port: Port
    _: KW_ONLY
    name: str
    seen: list[int] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Base:
    one: int


@dataclass(slots=True, kw_only=True)
class Derived(Base):
    two: int = 2


def test_a_record_is_compared_hashed_and_shown_by_its_values():
    port = Port(80)
    assert port == Port(80, "tcp") != Port(80, "udp")
    assert {port, Port(80)} == {port}
    assert (repr(port), port.text) == ("Port(number=80, protocol='tcp')", "80/tcp")
    match port:
        case Port(number, "tcp"):
            assert number == 80


def test_a_frozen_record_changes_by_copies_only():
    port = Port(80)
    with pytest.raises(AttributeError):
        port.number = 81
    assert replace(port, number=81) == Port(81)
    assert asdict(port) == {"number": 80, "protocol": "tcp"}


def test_fields_behind_kw_only_are_given_by_name():
    first, second = Publisher(Port(1), name="a"), Publisher(Port(1), name="a")
    first.seen.append(1)
    assert second.seen == []
    assert first != second
    assert len({first, second}) == 2
    assert "name" not in repr(first)
    with pytest.raises(TypeError):
        Publisher(Port(1), "a")


def test_a_record_inherits_fields():
    assert (Derived(one=1).two, {one.name for one in fields(Derived)}) == (2, {"one", "two"})


def test_fields_tell_what_their_declaration_said():
    @dataclass(slots=True)
    class Settings:
        mtu: int = field(default=1500, metadata={"about": "of the bridge"})
        name: str = ""

    assert [dict(one.metadata) for one in fields(Settings)] == [{"about": "of the bridge"}, {}]
    assert Settings().mtu == 1500


def test_json_takes_a_record():
    assert msgspec.json.encode(Port(80)) == b'{"number":80,"protocol":"tcp"}'
