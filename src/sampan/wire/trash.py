"""API types of the trash, a Sampan extension."""

from sampan.wire.codec import Wire


class TrashItem(Wire, frozen=True, kw_only=True):
    """A removed container, volume or network; `Size` is in bytes."""

    Id: str = ""
    Type: str = ""
    Name: str = ""
    Removed: str = ""
    Size: int = 0


class TrashReport(Wire, frozen=True, kw_only=True):
    """The items that are in the trash, or that a request restored or deleted."""

    Items: list[TrashItem] = []
    Projects: list[str] = []  # the stopped Compose projects whose scheduled jobs were removed
    Running: list[str] = []  # restored containers that were started instead of others
    Warnings: list[str] = []
    LogCount: int = 0  # the retained logs of removed containers
    LogSize: int = 0  # their bytes, without those that an item's `Size` includes
