"""The response of GET /sampan/subjects: every subject that has containers or a history."""

from sampan.wire.codec import Wire


class SubjectContainer(Wire, frozen=True, kw_only=True):
    """A subject's container.

    `State` is as in `ps`, or "updating"; `Version` is the image's label.
    """

    Id: str
    Name: str
    State: str
    Health: str
    Image: str
    Version: str
    Domains: list[str]
    Ports: list[int]  # published
    Sites: list[str] = []  # its domains with their paths
    ExitCode: int | None = None  # of the last run; None from an older engine
    IsStopped: bool = False  # stopped by a user


class SubjectView(Wire, frozen=True):
    """`First` and `Last` are the times of its records, or 0. Exited tasks and jobs are omitted."""

    Name: str
    First: float
    Last: float
    Containers: list[SubjectContainer]


def is_service(subject: str) -> bool:
    """Return whether the subject is a service or container, unlike `job nightly`."""
    return "/" in subject.partition(" ")[0] or " " not in subject
