"""An engine doesn't begin with the port that another one's rule may still take."""

from sampan.network.model import PortRequest
from sampan.network.ports import portmap


def test_engines_begin_at_different_ports_and_the_default_one_at_the_first(monkeypatch):
    monkeypatch.setattr(portmap, "bind_port", lambda *_: None)
    monkeypatch.setattr(portmap, "read_sysctl", lambda key: "32768 60999" if "range" in key else "")
    request = PortRequest(container_port=80, proto="tcp")
    ports = [
        portmap.PortReservations(tag).reserve(request, ["127.0.0.1"])[0].port
        for tag in ("", "0a1b2c", "3d4e5f")
    ]
    assert ports[0] == 32768
    assert len(set(ports) & set(range(32768, 61000))) == 3
