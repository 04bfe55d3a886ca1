"""The JSON objects of the HTTP API, with the same fields as Docker Hub's.

Fields that this hub does not support carry their empty value, so that clients which read them
find what they expect.
"""

from collections.abc import Sequence
from datetime import UTC, datetime

from sampan.hub.accounts.access_tokens import AccessToken
from sampan.hub.accounts.organisation_tokens import OrganisationToken
from sampan.hub.accounts.organisations import Organisation, OrganisationMember
from sampan.hub.accounts.permissions import TokenScope
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.accounts.teams import Team
from sampan.hub.accounts.users import Account
from sampan.hub.api.calls import Json
from sampan.hub.repositories.attachments import AttachedArtifact
from sampan.hub.repositories.kinds import IMAGE
from sampan.hub.repositories.tags import Tag, TagPlatform


def format_time(time_ns: int | None) -> str | None:
    """Format a time as RFC 3339, with microseconds and Z; None gives None."""
    if time_ns is None:
        return None
    seconds, nanoseconds = divmod(time_ns, 10**9)
    timestamp = datetime.fromtimestamp(seconds, UTC)
    return f"{timestamp:%Y-%m-%dT%H:%M:%S}.{nanoseconds // 1000:06d}Z"


def describe_listed_repository(repository: HubRepository, *, storage_size: int) -> Json:
    """Describe a repository as a list entry; it always has the type "image" and is "active"."""
    return {
        "name": repository.name,
        "namespace": repository.namespace,
        "repository_type": "image",
        "status": 1,
        "status_description": "active",
        "description": repository.description,
        "is_private": repository.is_private,
        "star_count": repository.star_count,
        "pull_count": repository.pull_count,
        "last_updated": format_time(repository.updated_ns),
        "date_registered": format_time(repository.created_ns),
        "affiliation": "",
        "media_types": [],
        "content_types": ["image"],
        "categories": [],
        "storage_size": storage_size,
    }


def describe_search_result(repository: HubRepository, *, automated: bool) -> Json:
    """Describe a repository as an entry of /v2/search/repositories."""
    return {
        "repo_name": repository.pull_name,
        "short_description": repository.description,
        "star_count": repository.star_count,
        "pull_count": repository.pull_count,
        "repo_owner": repository.namespace,
        "is_automated": automated,
        "is_official": repository.namespace == "library",
    }


def describe_v1_search_result(repository: HubRepository, *, automated: bool) -> Json:
    """Describe a repository as an entry of /v1/search."""
    return {
        "name": repository.pull_name,
        "description": repository.description,
        "is_official": repository.namespace == "library",
        "is_automated": automated,
        "is_trusted": False,
        "star_count": repository.star_count,
    }


def describe_tag(repository: HubRepository, tag: Tag, attached: Sequence[AttachedArtifact]) -> Json:
    """Describe a tag with its platforms (`images`) and its attached artifacts (`attached`)."""
    return {
        "creator": 0,
        "id": 0,
        "images": [_describe_image(platform, tag) for platform in tag.platforms],
        "last_updated": format_time(tag.pushed_ns),
        "last_updater": 0,
        "last_updater_username": tag.pusher,
        "name": tag.name,
        "repository": repository.id,
        "full_size": tag.size,
        "v2": True,
        "tag_status": "active",
        "tag_last_pulled": format_time(tag.pulled_ns),
        "tag_last_pushed": format_time(tag.pushed_ns),
        "media_type": tag.media_type,
        "content_type": tag.kind.name,
        "digest": tag.digest,
        "artifact_type": tag.artifact_type,
        "subject": tag.subject or None,
        "attached": [_describe_attached(attachment) for attachment in attached],
    }


def _describe_attached(attachment: AttachedArtifact) -> Json:
    """Return the API's object for an artifact attached to an image, such as a signature."""
    return {
        "content_type": attachment.kind.name,
        "artifact_type": attachment.artifact_type,
        "digest": attachment.digest,
        "subject": attachment.subject,
        "tag": attachment.tag or None,
        "size": attachment.size,
        "last_pushed": format_time(attachment.pushed_ns),
    }


def _describe_image(platform: TagPlatform, tag: Tag) -> Json:
    """Describe one platform of a tag, with the tag's last pull time.

    A missing architecture is "unknown". A missing OS is "linux" for an image and "unknown"
    otherwise.
    """
    return {
        "architecture": platform.architecture or "unknown",
        "features": "",
        "variant": platform.variant or None,
        "digest": platform.digest,
        "os": platform.os or ("linux" if tag.kind is IMAGE else "unknown"),
        "os_features": "",
        "os_version": None,
        "size": platform.size,
        "status": "active",
        "last_pulled": format_time(tag.pulled_ns),
        "last_pushed": format_time(platform.pushed_ns),
    }


def describe_account(account: Account, *, include_private: bool = False) -> Json:
    """Describe an account; `include_private` adds `email` and `is_admin`."""
    body: Json = {
        "id": str(account.id),
        "uuid": str(account.id),
        "username": account.name,
        "full_name": account.full_name,
        "location": "",
        "company": "",
        "profile_url": "",
        "date_joined": format_time(account.created_ns),
        "gravatar_url": "",
        "type": "User",
    }
    if include_private:
        body |= {"email": account.email, "is_admin": account.is_admin}
    return body


def describe_access_token(token: AccessToken, account: Account, *, value: str = "") -> Json:
    """Describe an access token; `value` is given only when it was just created."""
    return {
        "uuid": token.id,
        "client_id": "",
        "creator_ip": "",
        "creator_ua": "",
        "created_at": format_time(token.created_ns),
        "last_used": format_time(token.used_ns),
        "generated_by": "manual",
        "is_active": token.is_active,
        "token": value,
        "token_label": token.label,
        "scopes": [token.scope.value],
        "expires_at": format_time(token.expires_ns),
        "username": account.name,
        "repositories": [limit.path for limit in token.limits],
    }


def describe_organisation_token(token: OrganisationToken, *, value: str = "") -> Json:
    """Describe an organisation's token, with one entry in `resources` for each limit.

    `token` is present only if `value` is given, which is right after creation.
    """
    body = {
        "id": token.id,
        "label": token.label,
        "description": token.description,
        "created_by": token.creator,
        "is_active": token.is_active,
        "created_at": format_time(token.created_ns),
        "expires_at": format_time(token.expires_ns),
        "last_used_at": format_time(token.used_ns),
        "resources": [
            {
                "type": "TYPE_REPO",
                "path": limit.path,
                "scopes": ["scope-image-pull"]
                + ["scope-image-push"] * (limit.scope is TokenScope.WRITE),
            }
            for limit in token.limits
        ],
    }
    return body | ({"token": value} if value else {})


def describe_organisation(organisation: Organisation) -> Json:
    """Describe an organisation; `id` and `uuid` are both its ID as a string."""
    return {
        "id": str(organisation.id),
        "uuid": str(organisation.id),
        "orgname": organisation.name,
        "full_name": organisation.full_name,
        "location": "",
        "company": "",
        "profile_url": "",
        "date_joined": format_time(organisation.created_ns),
        "gravatar_url": "",
        "type": "Organization",
        "badge": "",
        "is_active": True,
        "two_factor_required": organisation.needs_codes,  # not in Docker Hub's API
    }


def describe_member(member: OrganisationMember) -> Json:
    """Describe a member, with the role capitalized and the team names in `groups`."""
    return {
        "id": str(member.account_id),
        "username": member.name,
        "full_name": member.full_name,
        "email": member.email,
        "role": member.role.value.capitalize(),
        "groups": list(member.teams),
        "is_guest": False,
        "type": "User",
    }


def describe_team(team: Team) -> Json:
    return {
        "id": team.id,
        "uuid": str(team.id),
        "name": team.name,
        "description": team.description,
        "member_count": team.members,
    }
