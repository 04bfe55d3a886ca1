"""The response of GET /sampan/egress."""

from sampan.wire.codec import Wire


class EgressDestination(Wire, frozen=True, kw_only=True):
    """`Destination` is `Host` with `Port`, as an allowlist has it. `LastSeen` is in Unix seconds."""

    Destination: str
    Host: str
    Port: int
    Status: str
    LastSeen: float


class EgressReport(Wire, frozen=True, kw_only=True):
    """`Mode` is enforced, audit, unenforced (until a restart), unrestricted or removed.

    `Suggestion` is the label's value that would allow what was used and not blocked.
    """

    Subject: str
    Mode: str
    Allowlist: str = ""
    Suggestion: str = ""
    IsTruncated: bool = False
    IsSwarmService: bool = False  # other nodes have their own records
    Destinations: list[EgressDestination] = []
