"""`sampan hub` of an installation without the hub's libraries."""

import sys

import pytest

import sampan.hub
from sampan.cli.commands import hub


@pytest.mark.parametrize("command", [hub.HUB, hub.GC, hub.AUDIT, hub.USER, hub.ORG, hub.RULES])
def test_missing_hub_libraries_print_the_install_command(command, monkeypatch, capsys):
    monkeypatch.setattr(sampan, "hub", sampan.hub)  # importing it anew puts another one there
    for name in [name for name in sys.modules if name.startswith("sampan.hub")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "sqlalchemy", None)
    assert command.run(None, None, ["--root", "/nowhere"]) == 1
    assert "[hub] extra" in capsys.readouterr().err
