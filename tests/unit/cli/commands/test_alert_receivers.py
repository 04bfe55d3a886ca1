"""`alerts add` says that a swarm's other nodes need the receiver too."""

import pytest

from sampan.cli.commands.recorder import alerts


@pytest.mark.parametrize("node_id", ["", "n1"])
def test_only_a_swarm_node_mentions_other_nodes(sampan, engine, monkeypatch, node_id):
    monkeypatch.setattr(alerts, "call_recorder", lambda *_: {"Id": "1", "Kind": "mail"})
    engine.on("GET", "/info", {"Swarm": {"NodeID": node_id}})
    outcome = sampan("alerts add mailto://me@example.com")
    assert outcome.status == 0
    assert ("other nodes" in outcome.err) == bool(node_id)
