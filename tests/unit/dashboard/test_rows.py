"""A subject's state and version in a few words."""

import pytest

from sampan.dashboard.rows import make_row, split_image
from sampan.wire.recorder.subjects import SubjectContainer, SubjectView


def make_container(state):
    state, _, health = state.partition(":")
    names = dict.fromkeys(("Id", "Name", "Image", "Version"), "")
    return SubjectContainer(**names, State=state, Health=health, Domains=[], Ports=[])


@pytest.mark.parametrize(
    ("states", "tone", "said"),
    [
        ("running:healthy", "well", "healthy"),
        ("running running", "well", "2 running"),
        ("running:healthy running:unhealthy exited", "fault", "1 of 3 unhealthy"),
        ("running exited", "busy", "1 of 2 exited"),
        ("paused:healthy", "busy", "paused"),
        ("exited", "end", "exited"),
    ],
)
def test_the_worst_container_gives_the_state(states, tone, said):
    row = make_row(SubjectView("shop/web", 0, 0, list(map(make_container, states.split()))))
    assert (row.tone, row.state) == (tone, said)


def test_a_version_is_the_tag_unless_only_the_label_has_a_number():
    assert split_image("host:5000/crew/api:1.2@sha256:ab", "22.04") == ("api", "1.2")
    assert split_image("grafana/grafana", "11.2") == ("grafana", "11.2")
    assert split_image("host:5000/api") == ("api", "latest")
    assert split_image(f"sha256:{'ab' * 32}") == ("ab" * 6, "")
