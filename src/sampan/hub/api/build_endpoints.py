"""Endpoints for automated builds: the source with its rules, builds, logs.

Every endpoint requires the edit right on the path's repository.
"""

from functools import partial

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.api.serializers import format_time
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.manual import start_builds
from sampan.hub.automation.builds.queue import AutomatedBuild
from sampan.hub.automation.builds.rules import BRANCH, BuildRule

_MAX_ID_DIGITS = 17


class _Rule(msgspec.Struct, frozen=True):
    source: str
    docker_tag: str
    source_type: str = BRANCH
    dockerfile: str = "Dockerfile"
    build_context: str = "/"
    autobuild: bool = True
    build_caching: bool = True


class _Source(msgspec.Struct, frozen=True):
    """A change of the source; omitted fields are unchanged."""

    source_url: str = ""
    build_settings: list[_Rule] | None = None
    envvars: dict[str, str] | None = None
    poll_interval: int | None = None


class _BuildRequest(msgspec.Struct, frozen=True):
    source_name: str
    source_type: str = BRANCH


def _describe_build(build: AutomatedBuild) -> Json:
    """Describe a build for the API, with its trigger as `cause` and formatted times."""
    return {
        "id": build.id,
        "state": build.state,
        "reason": build.reason,
        "source_type": build.source_type,
        "source_name": build.source_ref,
        "commit": build.commit,
        "docker_tag": build.tag,
        "dockerfile": build.dockerfile,
        "build_context": build.build_context,
        "cause": build.trigger,
        "requested_by": build.requested_by,
        "attempts": build.attempts,
        "digest": build.digest,
        "created": format_time(build.created_ns),
        "started": format_time(build.started_ns),
        "finished": format_time(build.finished_ns),
    }


def get_source(call: ApiCall, connection: Connection) -> Json:
    """Return the build settings, including the decrypted arguments and trigger secret.

    Raises SourceNotLinked.
    """
    repository_id = call.require_right(connection).repository.id
    cipher = call.services.automation.cipher
    source = sources.get(connection, repository_id)
    return {
        "source_url": source.url,
        "build_settings": sources.list_rules(connection, repository_id),
        "envvars": sources.read_arguments(source, cipher),
        "poll_interval": source.poll_s,
        "deploy_key": source.deploy_key_public,
        "trigger_url": f"{call.base_url}/hooks/{source.trigger_id}",
        "trigger_secret": cipher.decrypt(source.trigger_secret),
    }


def set_source(call: ApiCall, connection: Connection, body: _Source) -> Json:
    """Link a source or update the given settings, and return all settings as `get_source` does.

    `build_settings` and `envvars` replace the stored rules and build arguments. Raises
    SourceNotLinked if no source is linked and `source_url` is empty.
    """
    visible = call.require_right(connection)
    automation = call.services.automation
    repository_id = visible.repository.id
    if body.source_url:
        automation.link(connection, visible, call.caller, body.source_url)
    sources.get(connection, repository_id)
    if body.build_settings is not None:
        rules = [BuildRule(**msgspec.structs.asdict(setting)) for setting in body.build_settings]
        sources.set_rules(connection, repository_id, rules)
    if body.envvars is not None:
        lines = "\n".join(f"{name}={value}" for name, value in body.envvars.items())
        arguments = sources.parse_arguments(lines)
        sources.set_arguments(connection, repository_id, arguments, automation.cipher)
    if body.poll_interval is not None:
        sources.set_poll_interval(connection, repository_id, body.poll_interval)
    return get_source(call, connection)


def unlink(call: ApiCall, connection: Connection) -> None:
    """Remove the repository's source but keep its builds. Raises SourceNotLinked."""
    sources.unlink(connection, call.require_right(connection).repository.id)


def list_all(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the repository's builds."""
    paging = call.parse_paging()
    repository_id = call.require_right(connection).repository.id
    builds, count = queue.list_builds(connection, repository_id, **paging.limit_offset)
    return call.page(paging, count, map(_describe_build, builds))


def start(call: ApiCall, connection: Connection, body: _BuildRequest) -> Json:
    """Queue a build for each rule that matches the ref, and return `{"builds": [...]}`.

    Wakes the build runner after the commit.
    """
    repository_id = call.require_right(connection).repository.id
    requester = call.caller.name
    build_ids = start_builds(
        connection, repository_id, body.source_type, body.source_name, requested_by=requester
    )
    call.wake_automation()
    return {"builds": [_describe_build(queue.get(connection, build_id)) for build_id in build_ids]}


def get(call: ApiCall, connection: Connection) -> Json:
    return _describe_build(_get_build(call, connection))


async def get_log(call: ApiCall) -> web.Response:
    """Return the log of the path's build as plain text."""
    build = await call.read(partial(_get_build, call))
    text = await call.services.automation.read_log(build.id)
    return web.Response(body=text, content_type="text/plain", charset="utf-8")


def cancel(call: ApiCall, connection: Connection) -> Json:
    """Cancel the path's build and return `{"id"}`. Raises Conflict if it has finished."""
    build = _get_build(call, connection)
    call.cancel_build(connection, build)
    return {"id": build.id}


def _get_build(call: ApiCall, connection: Connection) -> AutomatedBuild:
    """Check edit permission and return the path's build. Raises BuildNotFound, InvalidArgument."""
    repository_id = call.require_right(connection).repository.id
    text = call.get_path_param("id")
    if not (text.isascii() and text.isdecimal() and len(text) <= _MAX_ID_DIGITS):
        raise InvalidArgument("the build ID must be a number")
    return queue.get(connection, int(text), repository_id)
