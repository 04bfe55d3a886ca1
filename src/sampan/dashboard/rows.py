"""Sum up a subject's containers in a few words: its state, versions and addresses. Pure."""

from msgspec import Struct

from sampan.wire.recorder.records import LoadPoint
from sampan.wire.recorder.subjects import SubjectView

_TONES = {"running": "well", "healthy": "well", "unhealthy": "fault", "restarting": "fault"}
_TONES |= dict.fromkeys(("starting", "updating", "paused"), "busy")
_WORST_FIRST = ("fault", "busy", "end", "well")


class ServiceRow(Struct, frozen=True, kw_only=True):
    """`project` is "" for a subject outside of Compose, and `latest` None if nothing runs."""

    subject: str
    project: str
    name: str
    tone: str
    state: str
    images: list[tuple[str, str]]  # the last part of the name, and the version
    domains: list[str]
    ports: list[int]
    latest: LoadPoint | None


def make_row(subject: SubjectView, latest: LoadPoint | None = None) -> ServiceRow:
    """Return the row of a subject that has containers; its worst one gives the state."""
    members = subject.Containers
    states = [(one.Health if one.State == "running" else "") or one.State for one in members]
    worst = min(states, key=lambda state: _WORST_FIRST.index(_TONES.get(state, "end")))
    tone, count = _TONES.get(worst, "end"), states.count(worst)
    if count < len(members):
        tone, worst = "busy" if tone == "end" else tone, f"{count} of {len(members)} {worst}"
    elif count > 1:
        worst = f"{count} {worst}"
    project, _, name = subject.Name.rpartition("/")
    return ServiceRow(
        subject=subject.Name,
        project=project,
        name=name or subject.Name,
        tone=tone,
        state=worst,
        images=sorted({split_image(one.Image, one.Version) for one in members}),
        domains=sorted({name for one in members for name in one.Domains}),
        ports=sorted({port for one in members for port in one.Ports}),
        latest=None if tone == "end" else latest,
    )


def split_image(image: str, label: str = "") -> tuple[str, str]:
    """Return an image's short name and version: its tag, or its label if the tag has no number."""
    if image.startswith("sha256:"):
        return image[7:19], label
    name, _, tag = image.partition("@")[0].rpartition("/")[2].partition(":")
    return name, tag if any(map(str.isdigit, tag)) else label or tag or "latest"
