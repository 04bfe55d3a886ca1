"""The registry's part of the application: every path below /v2/ that isn't the hub's own API.

`handle` finds what the path names, then the endpoint for the method, and turns failures into the
protocol's error bodies. The body of a rejected request isn't read to its end here:
aiohttp drains or closes the connection.
"""

import logging
from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from sampan.errors import Cancelled
from sampan.hub.accounts.names import RESERVED_NAMES
from sampan.hub.accounts.quota_settings import StorageQuotaExceeded
from sampan.hub.v2 import content_endpoints, list_endpoints, upload_endpoints
from sampan.hub.v2.calls import RegistryCall, RegistryServices
from sampan.hub.v2.disk_reserve import DiskFull, is_disk_full_error
from sampan.hub.v2.errors import OperationUnsupported, convert_error, make_error_response
from sampan.hub.v2.names import RegistryResource, parse_path
from sampan.lib.log import fields

log = logging.getLogger(__name__)

Endpoint = Callable[[RegistryCall], Awaitable[web.StreamResponse]]

ENDPOINTS: dict[RegistryResource, dict[str, Endpoint]] = {
    RegistryResource.BASE: {"GET": list_endpoints.serve_base, "HEAD": list_endpoints.serve_base},
    RegistryResource.CATALOG: {"GET": list_endpoints.list_catalog},
    RegistryResource.TAGS: {"GET": list_endpoints.list_tags},
    RegistryResource.REFERRERS: {"GET": content_endpoints.list_referrers},
    RegistryResource.BLOB: {
        "GET": content_endpoints.read_blob,
        "HEAD": content_endpoints.read_blob,
        "DELETE": content_endpoints.delete_blob,
    },
    RegistryResource.MANIFEST: {
        "GET": content_endpoints.read_manifest,
        "HEAD": content_endpoints.read_manifest,
        "PUT": content_endpoints.put_manifest,
        "DELETE": content_endpoints.delete_manifest,
    },
    RegistryResource.UPLOADS: {"POST": upload_endpoints.start},
    RegistryResource.UPLOAD: {
        "GET": upload_endpoints.get_status,
        "PATCH": upload_endpoints.append,
        "PUT": upload_endpoints.finish,
        "DELETE": upload_endpoints.cancel,
    },
}

PUSH_METHODS = frozenset({"POST", "PATCH", "PUT"})
_RESERVED_REGEX = "|".join(sorted(RESERVED_NAMES))


def add_registry_routes(router: web.UrlDispatcher, services: RegistryServices) -> None:
    """Add the routes of the distribution API, after the hub's own routes below /v2/."""
    for path in ("/v2", rf"/v2/{{path:(?!(?:{_RESERVED_REGEX})(?:/|$)).*}}"):
        router.add_route("*", path, partial(handle, services))


async def handle(services: RegistryServices, request: web.Request) -> web.StreamResponse:
    """Dispatch a registry request and convert errors to distribution API responses.

    An unsupported method gets 405. ENOSPC and EDQUOT are reported as DiskFull and mark disk space
    as low. If a push fails with an I/O, quota or disk space error, also calls
    `QuotaTracker.release_failed_push`.
    """
    try:
        target = parse_path(request.path)
        endpoint = ENDPOINTS[target.resource].get(request.method)
        if endpoint is None:
            return make_error_response(OperationUnsupported("the operation is unsupported"))
        try:
            return await endpoint(RegistryCall(request, target, services))
        except (OSError, StorageQuotaExceeded, DiskFull) as error:
            reported = (
                services.disk_space.record_rejection() if is_disk_full_error(error) else error
            )
            if request.method in PUSH_METHODS:
                await services.quotas.release_failed_push(
                    target.repository, is_disk_low=services.disk_space.is_low()
                )
            raise reported from error
    except ConnectionError as error:
        log.info(fields("client went away", path=request.path))
        return make_error_response(Cancelled(str(error) or "client went away"))
    except web.HTTPException:
        raise
    except Exception as error:  # noqa: BLE001 - the boundary of a request: logged by convert_error
        failure = convert_error(error, operation=f"{request.method} {request.path}")
        log.debug("request refused path=%s reason=%s", request.path, failure)
        return make_error_response(failure)
