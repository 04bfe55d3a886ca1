"""The rows of `sampan domains`."""

from msgspec import Struct


class DomainTarget(Struct, frozen=True):
    Container: str
    Port: int


class DomainView(Struct, frozen=True):
    """One row of `GET /sampan/domains`. `Targets` are the running containers.

    `Issuer` and `Expires` (RFC 3339) are "" without a certificate, and `Error` is "" without an
    error. `Files` are the administrator's files that apply; a file of no domain has a row without
    `Name`. `Notice` names a limitation that is no error, such as that of an old Caddy.

    The domain of a swarm `Service` has a row for each entry `Node`, and its `Targets` are services.
    With `IsUnknown`, that node has not reported its certificate.
    """

    Name: str
    Targets: list[DomainTarget] = []
    Issuer: str = ""
    Expires: str = ""
    Error: str = ""
    Files: list[str] = []
    Path: str = ""
    Redirect: str = ""
    Login: bool = False
    Notice: str = ""
    Node: str = ""
    Service: str = ""
    IsUnknown: bool = False
