"""Verbs of swarms: what they send, which columns they print, how they wait."""

import base64
import json

from unit.cli.commands.service import NODE


def test_node_ls_marks_this_node(sampan, engine):
    engine.on("GET", "/nodes", [NODE])
    engine.on("GET", "/info", {"Swarm": {"NodeID": "n1"}})
    lines = sampan("node", "ls").out.splitlines()
    assert lines[0].split("  ")[0] == "ID"
    assert lines[1].split() == ["n1", "*", "host1", "Ready", "Active", "Leader", "28"]
    assert "Marked" not in json.loads(sampan("node", "ls", "--format", "json").out)


def test_node_promote_posts_the_role_once(sampan, engine):
    engine.on("GET", "/nodes/host1", NODE)
    engine.on("POST", "/nodes/n1/update", b"")
    out = sampan("node", "promote", "host1").out
    assert out == "Node host1 promoted to a manager in the swarm.\n"
    assert engine.sent["Role"] == "manager"
    assert engine.requests[-1].query == {"version": "9"}
    assert sampan("node", "demote", "host1").out == "Node host1 is already a worker.\n"


def test_swarm_init_prints_the_join_command(sampan, engine):
    engine.on("POST", "/swarm/init", "n1")
    engine.on("GET", "/nodes/n1", NODE)
    engine.on("GET", "/swarm", {"JoinTokens": {"Worker": "SWMTKN-w", "Manager": "SWMTKN-m"}})
    out = sampan("swarm", "init", "--advertise-addr", "10.0.0.1").out
    assert out.startswith("Swarm initialized: current node (n1) is now a manager.\n")
    assert "    sampan swarm join --token SWMTKN-w 10.0.0.1:2377\n" in out
    body = engine.requests[0].json
    assert body["ListenAddr"] == "0.0.0.0:2377"
    assert (body["AdvertiseAddr"], body["SubnetSize"]) == ("10.0.0.1", 24)


def test_secret_create_reads_standard_input(sampan, engine):
    engine.on("POST", "/secrets/create", {"ID": "sec1"}, 201)
    outcome = sampan("secret", "create", "-l", "a=b", "s1", "-", stdin=b"hello")
    assert outcome.out == "sec1\n"
    data = base64.b64encode(b"hello").decode()
    assert engine.sent == {"Name": "s1", "Labels": {"a": "b"}, "Data": data}


def test_a_secret_gets_new_content_and_tasks_a_signal(sampan, engine, write):
    held = {"ID": "s1", "Version": {"Index": 7}, "Spec": {"Name": "key", "Labels": {"a": "b"}}}
    engine.on("GET", "/secrets/key", held)
    engine.on("POST", "/secrets/s1/update", None)
    write("new", "x")
    assert sampan("secret update --signal HUP key new").out == "key\n"
    sent = engine.requests[-1]
    assert sent.query == {"version": "7", "content": "new", "then": "HUP"}
    assert sent.json == {"Name": "key", "Labels": {"a": "b"}, "Data": "eA=="}
