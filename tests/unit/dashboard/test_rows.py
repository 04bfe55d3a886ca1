"""A subject's state and version in a few words."""

import pytest
from msgspec.structs import replace

from sampan.dashboard.rows import make_row, split_image
from sampan.wire.recorder.records import RecordedFact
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


@pytest.mark.parametrize(
    ("state", "facts", "problem", "shown"),
    [
        ("running", {}, ("shop/web", "crash-loop"), ("fault", "crash loop")),
        (
            "running",
            {"Sites": ["a.test/api"]},
            ("site a.test/api", "failed"),
            ("fault", "site down"),
        ),
        ("exited", {"ExitCode": 78}, ("shop/web", "exited"), ("fault", "crashed")),
        ("exited", {"ExitCode": 78}, ("other", "exited"), ("busy", "crashed")),
        ("exited", {"ExitCode": 0}, ("other", "exited"), ("end", "finished")),
        ("exited", {"ExitCode": 137, "IsStopped": True}, ("other", "oom"), ("end", "stopped")),
    ],
)
def test_the_colour_reflects_the_exit_state_and_the_open_problems(state, facts, problem, shown):
    subject, kind = problem
    problems = {subject: RecordedFact(Subject=subject, Kind=kind, Time=0, What="")}
    view = SubjectView("shop/web", 0, 0, [replace(make_container(state), **facts)])
    row = make_row(view, None, problems)
    assert (row.tone, row.state) == shown


def test_a_version_is_the_tag_unless_only_the_label_has_a_number():
    assert split_image("host:5000/crew/api:1.2@sha256:ab", "22.04") == ("api", "1.2")
    assert split_image("grafana/grafana", "11.2") == ("grafana", "11.2")
    assert split_image("host:5000/api") == ("api", "latest")
    assert split_image(f"sha256:{'ab' * 32}") == ("ab" * 6, "")
