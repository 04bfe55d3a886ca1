"""The API versions that the engine serves, and the version numbers that it reports.

The client takes the lower of its own newest version and ours (`Api-Version`, in the response to
`/_ping`) and prefixes every path with it. A path without a prefix means our newest.
"""

import re
from typing import NamedTuple

from sampan.errors import InvalidArgument
from sampan.lib.release import RELEASE

# The Docker release whose API is served, followed by Sampan's version, in the style of
# distributions (20.10.24+dfsg1). Some clients reject engines that appear too old. Sampan's version
# uses hyphens, because cAdvisor rejects a version that contains N.N.N twice.
REPORTED_VERSION = f"29.10.1+sampan{RELEASE.replace('.', '-')}"
BUILDKIT_VERSION = f"v0.32.2+sampan{RELEASE}"  # the BuildKit release it was tested against
PLATFORM_NAME = "Sampan"

_PREFIX = re.compile(r"/v([0-9.]+)(/.*)?")


class ApiVersion(NamedTuple):
    """Compares as numbers: 1.9 is older than 1.10."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


MIN_API_VERSION = ApiVersion(1, 24)
MAX_API_VERSION = ApiVersion(1, 57)


class VersionTooOld(InvalidArgument):
    def __init__(self, version: str) -> None:
        super().__init__(
            f"client version {version} is too old. "
            f"Minimum supported API version is {MIN_API_VERSION}, "
            "please upgrade your client to a newer version"
        )


class VersionTooNew(InvalidArgument):
    def __init__(self, version: str) -> None:
        super().__init__(
            f"client version {version} is too new. "
            f"Maximum supported API version is {MAX_API_VERSION}"
        )


def parse_version(text: str) -> ApiVersion:
    """Parse `1.41`; missing parts are 0 and further ones are ignored, as in Docker."""
    numbers = [int(part) for part in text.split(".") if part]
    major, minor = (*numbers, 0, 0)[:2]
    return ApiVersion(major, minor)


def split_path(path: str) -> tuple[ApiVersion, str]:
    """Split a path into its API version and the rest; without a prefix, the newest version.

    Raises VersionTooOld or VersionTooNew.
    """
    match = _PREFIX.fullmatch(path)
    if match is None:
        return MAX_API_VERSION, path
    text, rest = match.groups()
    version = parse_version(text)
    if version < MIN_API_VERSION:
        raise VersionTooOld(text)
    if version > MAX_API_VERSION:
        raise VersionTooNew(text)
    return version, rest or "/"
