"""When a manager's etcd has to learn which roots are trusted."""

import pytest

from sampan.swarm.node.member import has_lost_root


def roots(*names):
    return "".join(
        f"-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n" for name in names
    )


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (roots("a"), roots("a", "b"), False),  # a rotation begins
        (roots("a", "b"), roots("b"), True),  # it has ended
        (roots("a", "b"), roots("b", "c"), True),  # the next one has begun already
        (roots("a", "b"), roots("b", "a"), False),
    ],
)
def test_a_removed_root_ca_is_detected(before, after, expected):
    assert has_lost_root(before, after) is expected
