"""Pushes to a new hub are private, unless the owner or the hub's flag says otherwise."""

import pytest

from sampan.hub.config import BadHubUsage, load
from unit.hub.whole import Visitor, WholeHub


def is_public(hub, name):
    hub.push(name, "1", who="alice")
    return Visitor(hub).open(f"/r/{name}").status == 200


def test_a_new_hub_is_private_until_an_owner_chooses_public(tmp_path):
    with WholeHub(tmp_path, admin="alice", public_by_default=False) as hub:
        alice = Visitor(hub, "alice")
        alice.submit("/organisations/new", name="crew")
        assert not any(is_public(hub, f"{owner}/app") for owner in ("alice", "crew", "library"))
        alice.submit("/settings", visibility="public")
        assert is_public(hub, "alice/open")
        assert not is_public(hub, "crew/other")


def test_the_flag_for_public_pushes_is_remembered(tmp_path):
    with WholeHub(tmp_path, public_by_default=True):
        pass
    with WholeHub(tmp_path, admin="alice", public_by_default=False) as hub:
        assert is_public(hub, "alice/app")
        assert is_public(hub, "library/app")


def test_both_flags_together_are_refused():
    with pytest.raises(BadHubUsage, match="either"):
        load(["--root", "/x", "--public-by-default", "--private-by-default"])
