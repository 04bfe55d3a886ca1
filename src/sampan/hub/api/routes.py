"""The HTTP API's route table and request dispatch.

The OpenAPI document is generated from the table (openapi.py), so the two cannot diverge. Every path
is served with and without a trailing slash. Unimplemented Docker Hub paths return 501 with an
explanation. Nothing here collides with the registry below /v2/: the API's first path segments are
reserved names (accounts/names.py).
"""

import logging
from collections.abc import Callable
from functools import partial
from inspect import iscoroutinefunction

from aiohttp import web
from msgspec import Struct

from sampan.errors import Internal, NotFound, SampanError, Unsupported
from sampan.hub.accounts.names import RESERVED_NAMES
from sampan.hub.accounts.users import ANONYMOUS
from sampan.hub.api import account_endpoints as account
from sampan.hub.api import audit_endpoints as audit
from sampan.hub.api import build_endpoints as build
from sampan.hub.api import invitation_endpoints as invitation
from sampan.hub.api import organisation_endpoints as organisation
from sampan.hub.api import organisation_token_endpoints as org_token
from sampan.hub.api import package_endpoints as package
from sampan.hub.api import repository_endpoints as repo
from sampan.hub.api import rule_endpoints as rule
from sampan.hub.api import webhook_endpoints as webhook
from sampan.hub.api.calls import ApiCall, authenticate, make_error_response, make_json_response
from sampan.hub.audit.actors import identify_actor
from sampan.hub.services import HubServices

log = logging.getLogger(__name__)

Handler = Callable[..., object]  # see exchange.py; returns a response, or its body (None: empty)


class ApiRoute(Struct, frozen=True):
    """An API route.

    A route with `skip_auth` ignores credentials, so a stale token cannot prevent a login.
    `read_only` marks a POST route that does not write.
    """

    method: str
    path: str
    handler: Handler
    summary: str
    success_status: int = 200
    skip_auth: bool = False
    read_only: bool = False

    @property
    def body_type(self) -> type | None:
        """The struct that the request's body is decoded into: the type of the handler's `body`."""
        # Looked up by name: every handler must call its body parameter `body`.
        annotation: type | None = self.handler.__annotations__.get("body")
        return annotation


async def reject_unsupported(call: ApiCall) -> web.StreamResponse:
    """Raise Unsupported for a Docker Hub endpoint that this hub does not implement."""
    raise Unsupported(f"{call.request.method} {call.request.path} is not supported by this hub")


async def reject_unknown(call: ApiCall) -> web.StreamResponse:
    """Raise NotFound for a request that matches no endpoint."""
    raise NotFound(f"there is no {call.request.method} {call.request.path} here")


_REPOSITORY = "/v2/repositories/{namespace}/{repository}"
_NAMESPACED = "/v2/namespaces/{namespace}/repositories"
_ORG = "/v2/orgs/{org_name}"
_TOKENS = "/v2/access-tokens"
_GROUP = _ORG + "/groups/{group_name}"


def _make_repository_routes(
    methods: str, suffix: str, handler: Handler, summary: str
) -> list[ApiRoute]:
    """Make a route for each of the space-separated `methods` and both repository path styles."""
    return [
        ApiRoute(method, base + suffix, handler, summary)
        for method in methods.split()
        for base in (_REPOSITORY, _NAMESPACED + "/{repository}")
    ]


_NAMESPACED_REPOSITORY = _NAMESPACED + "/{repository}"
_RETENTION = "/v2/namespaces/{namespace}/retention"
_ORG_TOKENS = _ORG + "/access-tokens"
_MEMBER = _GROUP + "/members/{username}"
_PIPELINE = _REPOSITORY + "/webhook_pipeline"
_DELIVERY = _PIPELINE + "/{name}/deliveries/{delivery}"
_SOURCE = _REPOSITORY + "/autobuild"
_BUILDS = _REPOSITORY + "/builds"

ENDPOINTS = [
    ApiRoute("GET", _REPOSITORY + "/webhooks", webhook.list_all, "List webhooks"),
    ApiRoute("GET", _PIPELINE, webhook.list_all, "List webhooks"),
    ApiRoute("POST", _PIPELINE, webhook.create, "Make a webhook", 201),
    ApiRoute("DELETE", _PIPELINE + "/{name}", webhook.remove, "Remove a webhook", 204),
    ApiRoute("POST", _PIPELINE + "/{name}/test", webhook.send_test, "Send a test", 202),
    ApiRoute("GET", _PIPELINE + "/{name}/deliveries", webhook.list_deliveries, "List deliveries"),
    ApiRoute("GET", _DELIVERY, webhook.get_delivery, "One delivery with its attempts"),
    ApiRoute("POST", _DELIVERY + "/replay", webhook.replay, "Send the payload again", 202),
    ApiRoute("GET", _SOURCE, build.get_source, "The source that the image is built from"),
    ApiRoute("PUT", _SOURCE, build.set_source, "Link a source, or change it"),
    ApiRoute("DELETE", _SOURCE, build.unlink, "Unlink the source", 204),
    ApiRoute("GET", _BUILDS, build.list_all, "List builds"),
    ApiRoute("POST", _BUILDS, build.start, "Start builds of a branch or tag", 202),
    ApiRoute("GET", _BUILDS + "/{id}", build.get, "One build"),
    ApiRoute("GET", _BUILDS + "/{id}/log", build.get_log, "A build's log, as text"),
    ApiRoute("POST", _BUILDS + "/{id}/cancel", build.cancel, "Cancel a build", 202),
    ApiRoute("POST", "/v2/users/login", account.log_in, "Log in; returns a token", skip_auth=True),
    ApiRoute(
        "POST", "/v2/users/2fa-login", account.log_in_with_code, "Send a 2FA code", skip_auth=True
    ),
    ApiRoute(
        "POST", "/v2/auth/token", account.issue_api_token, "Log in; returns a token", skip_auth=True
    ),
    ApiRoute("POST", "/v2/logout", account.log_out, "Log out", skip_auth=True),
    ApiRoute("GET", "/v2/user", account.get_own_account, "The token's account"),
    ApiRoute("GET", "/v2/user/orgs", account.list_own_organisations, "The account's organizations"),
    ApiRoute("GET", "/v2/users/{username}", account.get_profile, "A public profile"),
    ApiRoute("GET", _TOKENS, account.list_tokens, "List access tokens"),
    ApiRoute("POST", _TOKENS, account.create_token, "Create an access token", 201),
    ApiRoute("GET", _TOKENS + "/{uuid}", account.get_token, "One access token"),
    ApiRoute("PATCH", _TOKENS + "/{uuid}", account.edit_token, "Update an access token"),
    ApiRoute("DELETE", _TOKENS + "/{uuid}", account.remove_token, "Revoke a token", 204),
    ApiRoute("GET", "/v2/api_tokens", account.list_tokens, "List access tokens (old name)"),
    ApiRoute(
        "POST", "/v2/api_tokens", account.create_legacy_token, "Create a token (old name)", 201
    ),
    ApiRoute("GET", "/v1/search", repo.search_index, "Search, as `docker search` does"),
    ApiRoute("GET", "/v2/search/repositories", repo.search_repositories, "Search repositories"),
    ApiRoute("POST", "/v2/repositories", repo.create_repository, "Create a repository", 201),
    ApiRoute("GET", "/v2/repositories/{namespace}", repo.list_repositories, "List repositories"),
    ApiRoute("GET", _NAMESPACED, repo.list_repositories, "List repositories"),
    ApiRoute("POST", _NAMESPACED, repo.create_repository, "Create a repository", 201),
    *_make_repository_routes("GET HEAD", "", repo.get_repository, "One repository"),
    *_make_repository_routes("PATCH", "", repo.edit_repository, "Change a repository"),
    ApiRoute("DELETE", _REPOSITORY, repo.remove_repository, "Remove a repository", 202),
    ApiRoute("PATCH", _REPOSITORY + "/privacy", repo.set_privacy, "Public or private"),
    ApiRoute("POST", _REPOSITORY + "/stars", repo.set_star, "Star a repository", 204),
    ApiRoute("DELETE", _REPOSITORY + "/stars", repo.set_star, "Remove the star", 204),
    *_make_repository_routes("GET HEAD", "/tags", repo.list_tags, "List tags"),
    *_make_repository_routes("GET HEAD", "/tags/{tag}", repo.get_tag, "One tag with its platforms"),
    ApiRoute("DELETE", _REPOSITORY + "/tags/{tag}", repo.remove_tag, "Remove a tag", 204),
    ApiRoute(
        "PATCH", _NAMESPACED_REPOSITORY + "/immutabletags", rule.set_immutable, "Set immutable tags"
    ),
    ApiRoute(
        "POST",
        _NAMESPACED_REPOSITORY + "/immutabletags/verify",
        rule.verify_immutable,
        "Tags matching a pattern",
        read_only=True,
    ),
    ApiRoute(
        "GET", _NAMESPACED_REPOSITORY + "/retention", rule.get_retention, "Get the retention rule"
    ),
    ApiRoute(
        "PUT", _NAMESPACED_REPOSITORY + "/retention", rule.set_retention, "Set the retention rule"
    ),
    ApiRoute(
        "DELETE", _NAMESPACED_REPOSITORY + "/retention", rule.set_retention, "Remove the rule", 204
    ),
    ApiRoute(
        "POST",
        _NAMESPACED_REPOSITORY + "/retention/preview",
        rule.preview_retention,
        "Preview a rule",
        read_only=True,
    ),
    ApiRoute("GET", _RETENTION, rule.get_namespace_retention, "Get the default rule"),
    ApiRoute("PUT", _RETENTION, rule.set_namespace_retention, "Set the default rule"),
    ApiRoute("DELETE", _RETENTION, rule.set_namespace_retention, "Remove the default rule", 204),
    ApiRoute("GET", "/v2/auditlogs/{account}", audit.list_logs, "Read the audit log"),
    ApiRoute(
        "GET", "/v2/auditlogs/{account}/actions", audit.list_actions, "Get the logged actions"
    ),
    ApiRoute("GET", _ORG_TOKENS, org_token.list_tokens, "List an organization's tokens"),
    ApiRoute("POST", _ORG_TOKENS, org_token.create_token, "Create an organization token", 201),
    ApiRoute("GET", _ORG_TOKENS + "/{uuid}", org_token.get_token, "One access token"),
    ApiRoute("PATCH", _ORG_TOKENS + "/{uuid}", org_token.edit_token, "Change a token"),
    ApiRoute("DELETE", _ORG_TOKENS + "/{uuid}", org_token.remove_token, "Revoke a token", 204),
    ApiRoute("POST", "/v2/invites/bulk", invitation.invite, "Invite people", 202),
    ApiRoute("GET", _ORG + "/invites", invitation.list_invitations, "Get open invitations"),
    ApiRoute("DELETE", "/v2/invites/{id}", invitation.revoke, "Withdraw an invitation", 204),
    ApiRoute("PATCH", "/v2/invites/{id}/resend", invitation.resend, "Resend an invitation", 204),
    ApiRoute("PUT", "/v2/users/{username}/password", account.set_password, "New password", 204),
    ApiRoute("DELETE", "/v2/users/{username}/2fa", account.disable_two_factor, "Turn 2FA off", 204),
    ApiRoute("PATCH", _ORG, organisation.edit_organisation, "Set the 2FA requirement"),
    ApiRoute("GET", "/v2/search/packages", package.search_packages, "Images that have a package"),
    ApiRoute("GET", _REPOSITORY + "/tags/{tag}/packages", package.list_packages, "Get packages"),
    ApiRoute("GET", _ORG, organisation.get_organisation, "An organization's profile"),
    ApiRoute("GET", _ORG + "/members", organisation.list_members, "List members"),
    ApiRoute("GET", _ORG + "/members/export", organisation.export_members, "Members as CSV"),
    ApiRoute("PUT", _ORG + "/members/{username}", organisation.set_member, "Set a role"),
    ApiRoute("DELETE", _ORG + "/members/{username}", organisation.remove_member, "Remove", 204),
    ApiRoute("GET", _ORG + "/groups", organisation.list_teams, "List teams"),
    ApiRoute("POST", _ORG + "/groups", organisation.create_team, "Create a team", 201),
    ApiRoute("GET", _GROUP, organisation.get_team, "One team"),
    ApiRoute("PUT", _GROUP, organisation.edit_team, "Replace a team"),
    ApiRoute("PATCH", _GROUP, organisation.edit_team, "Change a team"),
    ApiRoute("DELETE", _GROUP, organisation.remove_team, "Remove a team", 204),
    ApiRoute("GET", _GROUP + "/members", organisation.list_team_members, "Team members"),
    ApiRoute("POST", _GROUP + "/members", organisation.add_team_member, "Add to a team"),
    ApiRoute("DELETE", _MEMBER, organisation.remove_team_member, "Remove from a team", 204),
]

UNSUPPORTED_PATHS = (
    "/v2/orgs/{org_name}/settings",
    "/v2/scim/{rest:.*}",
)


class HubApi:
    """Serves the HTTP API."""

    def __init__(self, services: HubServices) -> None:
        self._services = services

    def make_routes(self) -> list[web.RouteDef]:
        """Return the routes of UNSUPPORTED_PATHS and ENDPOINTS, then a 404 for other API paths.

        A GET route does not also serve HEAD.
        """
        routes = [
            web.route(
                "*", path, partial(self._dispatch, ApiRoute("*", path, reject_unsupported, ""))
            )
            for path in UNSUPPORTED_PATHS
        ]
        for endpoint in ENDPOINTS:
            handler = partial(self._dispatch, endpoint)
            options = {"allow_head": False} if endpoint.method == "GET" else {}
            routes.append(
                web.route(endpoint.method, endpoint.path + "{slash:/?}", handler, **options)
            )
        names = "|".join(sorted(RESERVED_NAMES))
        not_found = partial(self._dispatch, ApiRoute("*", "", reject_unknown, "", skip_auth=True))
        routes.append(web.route("*", f"/v2/{{name:(?:{names})}}{{rest:(?:/.*)?}}", not_found))
        return routes

    async def _dispatch(self, endpoint: ApiRoute, request: web.Request) -> web.StreamResponse:
        """Authenticate the request, decode its body, call the handler, and build the response.

        Sets the audit actor. A synchronous handler that writes requires a login. A None result
        gives an empty body, and any other non-response is sent as JSON. Errors become responses: a
        disconnect gives 400, and an unexpected exception is logged and gives 500.
        """
        services = self._services
        try:
            caller = ANONYMOUS if endpoint.skip_auth else await authenticate(request, services)
            identify_actor(caller.name, caller.token_id)
            call = ApiCall(request, services, caller)
            args: list[object] = (
                [await call.read_body(endpoint.body_type)] if endpoint.body_type else []
            )
            writes = request.method not in {"GET", "HEAD"} and not endpoint.read_only
            if writes and not iscoroutinefunction(endpoint.handler):
                call.require_account()  # anonymous callers must not queue for the write lock
            result = await call.run_handler(endpoint.handler, *args, writes=writes)
            if result is None:
                return web.Response(status=endpoint.success_status)
            return (
                result
                if isinstance(result, web.Response)
                else make_json_response(result, endpoint.success_status)
            )
        except SampanError as error:
            return make_error_response(error)
        except web.HTTPException:
            raise
        except ConnectionError:
            return web.Response(status=400)  # the client has disconnected
        except Exception:
            log.exception("request failed what=%s %s", request.method, request.path)
            return make_error_response(Internal("internal error"))
