"""Summarize a subject's containers: state, versions and addresses. Pure."""

from collections.abc import Mapping

from msgspec import Struct

from sampan.wire.recorder.records import LoadPoint, RecordedFact
from sampan.wire.recorder.subjects import SubjectContainer, SubjectView

# The CSS class of each state: "well" is healthy, and "fault" is failing.
_TONES = {
    **dict.fromkeys(("running", "healthy"), "well"),
    **dict.fromkeys(("unhealthy", "restarting", "dead"), "fault"),
    **dict.fromkeys(("starting", "updating", "paused", "crashed"), "busy"),
}
# The state shown for a running service, by the kind of its open problem (recorder/facts.py).
_PROBLEM_LABELS = {
    "crash-loop": "crash loop",
    "update-failed": "update failed",
    **dict.fromkeys(("oom", "memory"), "ran out of memory"),
    **dict.fromkeys(("exited", "start-failed"), "restarted"),
}
_TONES_WORST_FIRST = ("fault", "busy", "end", "well")


class ServiceRow(Struct, frozen=True, kw_only=True):
    """`project` is "" for a subject outside of Compose, and `latest` None if nothing runs."""

    subject: str
    project: str
    name: str
    tone: str
    state: str
    has_problem: bool
    images: list[tuple[str, str]]  # the last part of the name, and the version
    domains: list[str]
    ports: list[int]
    latest: LoadPoint | None


def make_row(
    subject: SubjectView,
    latest: LoadPoint | None = None,
    problems: Mapping[str, RecordedFact] | None = None,
) -> ServiceRow:
    """Return the row of a subject that has containers; the worst container's state is shown.

    A service is never green while it or one of its sites has an open problem.
    """
    containers = subject.Containers
    problems = problems or {}
    states = list(map(_describe_state, containers))
    worst = min(states, key=lambda state: _TONES_WORST_FIRST.index(_TONES.get(state, "end")))
    tone = _TONES.get(worst, "end")
    count = states.count(worst)
    problem = problems.get(subject.Name)
    is_down = any(
        f"site {site}" in problems for container in containers for site in container.Sites
    )
    is_stopped = not any(
        container.State in {"running", "paused", "updating"} for container in containers
    )
    if problem and (tone == "well" or problem.Kind == "crash-loop"):
        worst = _PROBLEM_LABELS.get(problem.Kind, "recovering")
    elif is_down and tone == "well":
        worst = "site down"
    elif count < len(containers):
        tone = "busy" if tone == "end" else tone
        worst = f"{count} of {len(containers)} {worst}"
    elif count > 1:
        worst = f"{count} {worst}"
    project, _, name = subject.Name.rpartition("/")
    return ServiceRow(
        subject=subject.Name,
        project=project,
        name=name or subject.Name,
        tone="fault" if problem or is_down else tone,
        has_problem=bool(problem or is_down),
        state=worst,
        images=sorted(
            {split_image(container.Image, container.Version) for container in containers}
        ),
        domains=sorted({name for container in containers for name in container.Domains}),
        ports=sorted({port for container in containers for port in container.Ports}),
        latest=None if is_stopped else latest,
    )


def _describe_state(container: SubjectContainer) -> str:
    """Return the health or state; an exit is "stopped", "crashed" or "finished"."""
    if container.State == "running":
        return container.Health or "running"
    if container.State != "exited" or container.ExitCode is None:
        return container.State
    if container.IsStopped:
        return "stopped"
    return "crashed" if container.ExitCode else "finished"


def split_image(image: str, label: str = "") -> tuple[str, str]:
    """Return an image's short name and version: its tag, or `label` if the tag has no digit.

    The version defaults to "latest". An image ID yields its 12-digit prefix and `label`.
    """
    if image.startswith("sha256:"):
        return image[7:19], label
    name, _, tag = image.partition("@")[0].rpartition("/")[2].partition(":")
    return name, tag if any(map(str.isdigit, tag)) else label or tag or "latest"
