"""One request to the registry, and the services that its endpoints use."""

from aiohttp import web
from msgspec import Struct
from sqlalchemy import Connection

from sampan.hub.db.engine import HubDatabase
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.v2 import repositories
from sampan.hub.v2.access import RegistryAction, RegistryAuthorizer
from sampan.hub.v2.blobs import BlobService
from sampan.hub.v2.disk_reserve import DiskSpaceMonitor
from sampan.hub.v2.names import RequestTarget
from sampan.hub.v2.pulls import PullCounts
from sampan.hub.v2.quotas import QuotaTracker
from sampan.hub.v2.serving import BlobSender
from sampan.hub.v2.uploads import BlobUploads
from sampan.lib.concurrency.workers import Workers


class RegistryServices(Struct, frozen=True):
    """The services that the registry's endpoints use; created once, by the hub's wiring."""

    access: RegistryAuthorizer
    database: HubDatabase
    storage: StorageDriver
    workers: Workers
    blobs: BlobService
    uploads: BlobUploads
    sender: BlobSender
    pulls: PullCounts
    quotas: QuotaTracker
    disk_space: DiskSpaceMonitor
    private_by_default: bool
    lease_s: int


class RegistryCall(Struct, frozen=True):
    """One request. Endpoints call `require` before they look at the repository."""

    request: web.Request
    target: RequestTarget
    # The registry's shared services.
    parts: RegistryServices

    async def require(self, action: RegistryAction) -> str | None:
        """Return the caller's name if they may do the action on the repository; raise otherwise."""
        access = self.parts.access
        return await access.require(self.request, self.target.repository, action)

    def ensure_repository(self, connection: Connection) -> int:
        """Create the call's repository if it is missing, and return its id."""
        is_private = self.parts.private_by_default
        return repositories.ensure(connection, self.target.repository, is_private=is_private)

    def query(self, name: str) -> str:
        """Return the value of the URL's query parameter `name`, or ""."""
        return str(self.request.query.get(name, ""))

    def path(self, *rest: str) -> str:
        """Return a path below the repository, with its name as the client wrote it."""
        return "/".join(("/v2", self.target.name, *rest))
