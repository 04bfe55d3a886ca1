import subprocess

from sampan.network.ports.firewalld import Firewalld


class FakeZones:
    """Interfaces by zone, as firewalld keeps and prints them."""

    def __init__(self, **zones):
        self.zones = {"trusted": [], **zones}
        self.calls = []
        self.running = True

    def __call__(self, method, *arguments):
        if not self.running:
            raise subprocess.CalledProcessError(1, "busctl", stderr="Call failed: no such name\n")
        self.calls.append(method)
        if method == "getActiveZones":
            return " ".join(f'"{name}"' for names in self.zones.values() for name in names)
        zone, name = arguments
        getattr(self.zones[zone], "append" if method == "addInterface" else "remove")(name)
        return ""


def test_bridges_are_trusted_as_long_as_they_exist():
    zones = FakeZones()
    firewalld = Firewalld(zones)
    firewalld.trust(["br0", "br1"])
    firewalld.trust(["br0", "br1"])
    assert zones.calls == ["getActiveZones", "addInterface", "addInterface", "getActiveZones"]
    firewalld.trust(["br2"], keep=True)
    assert zones.zones == {"trusted": ["br0", "br1", "br2"]}
    firewalld.trust(["br2"])
    assert zones.zones == {"trusted": ["br2"]}


def test_a_manually_chosen_zone_is_retained():
    zones = FakeZones(dmz=["br0"])
    Firewalld(zones).trust(["br0"])
    assert zones.zones == {"trusted": [], "dmz": ["br0"]}


def test_a_failed_change_can_be_retried():
    zones = FakeZones()
    firewalld = Firewalld(zones)
    zones.running = False
    firewalld.trust(["br0"])
    assert firewalld.failed
    zones.running = True
    firewalld.trust(["br0"])
    assert (firewalld.failed, zones.zones) == (False, {"trusted": ["br0"]})
