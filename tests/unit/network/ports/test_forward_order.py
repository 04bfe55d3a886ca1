import pytest

from sampan.network.ports.forward_order import (
    ForwardRule,
    drops_by_default,
    find_iptables_position,
    find_native_position,
)

RULE = ForwardRule()
DROP = ForwardRule(drops_all=True)
LOG = ForwardRule(is_passive=True)
USER = ForwardRule("DOCKER-USER")
OURS = ForwardRule("sampan")
NEIGHBOUR = ForwardRule("sampan_1")


@pytest.mark.parametrize(
    ("rows", "policy", "closing"),
    [
        ([], "accept", False),
        ([], "DROP", True),
        ([RULE], "accept", False),
        ([DROP], "accept", True),
    ],
)
def test_a_chain_denies_by_its_policy_or_by_a_final_catch_all_rule(rows, policy, closing):
    assert drops_by_default(rows, policy) is closing


@pytest.mark.parametrize(
    ("rows", "index"),
    [
        ([], 0),
        ([RULE, DROP], 0),  # the jump to DOCKER-USER is put above all this
        ([USER, RULE], 1),
        ([RULE, USER, DROP], 2),
        ([OURS, USER], 2),  # the administrator's chain has to come first
        ([USER, NEIGHBOUR, OURS, RULE], None),
        ([OURS, RULE], None),
    ],
)
def test_in_iptables_our_rule_follows_the_docker_user_chain(rows, index):
    assert find_iptables_position(rows, "sampan") == index


@pytest.mark.parametrize(
    ("rows", "index"),
    [
        ([], 0),
        ([RULE, RULE], 2),
        ([RULE, LOG, DROP], 1),
        ([RULE, OURS, NEIGHBOUR, DROP], None),
        ([OURS, RULE], 2),
        ([DROP, OURS], 0),
    ],
)
def test_elsewhere_our_rule_follows_every_rule_but_the_final_catch_all(rows, index):
    assert find_native_position(rows, "sampan") == index
