"""Automated builds by the HTTP API: the source with its rules, builds, logs."""

from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.api.routes import ApiRoute
from sampan.hub.api.shapes import format_time
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.manual import start_builds
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.rules import BRANCH, BuildRule
from sampan.hub.automation.rights import name_source_holder
from sampan.hub.automation.service import Automation

_REPOSITORY = "/v2/repositories/{namespace}/{repository}"
_SOURCE = _REPOSITORY + "/autobuild"
_BUILDS = _REPOSITORY + "/builds"
_DIGITS = 17


class _Rule(msgspec.Struct, frozen=True):
    source: str
    docker_tag: str
    source_type: str = BRANCH
    dockerfile: str = "Dockerfile"
    build_context: str = "/"
    autobuild: bool = True
    build_caching: bool = True


class _Source(msgspec.Struct, frozen=True):
    """A change of the source; fields that are left out stay as they are."""

    source_url: str = ""
    build_settings: list[_Rule] | None = None
    envvars: dict[str, str] | None = None
    poll_interval: int | None = None


class _Start(msgspec.Struct, frozen=True):
    source_name: str
    source_type: str = BRANCH


def build_shape(found: AutomatedBuild) -> dict[str, Any]:
    """Describe an automated build in the API's JSON form."""
    return {
        "id": found.id,
        "state": found.state,
        "reason": found.reason,
        "source_type": found.source_type,
        "source_name": found.source_ref,
        "commit": found.commit,
        "docker_tag": found.tag,
        "dockerfile": found.dockerfile,
        "build_context": found.build_context,
        "cause": found.trigger,
        "requested_by": found.requested_by,
        "attempts": found.attempts,
        "digest": found.digest,
        "created": format_time(found.created_ns),
        "started": format_time(found.started_ns),
        "finished": format_time(found.finished_ns),
    }


class BuildEndpoints:
    def __init__(self, automation: Automation) -> None:
        self._automation = automation

    def endpoints(self) -> tuple[ApiRoute, ...]:
        one = _BUILDS + "/{id}"
        return (
            ApiRoute("GET", _SOURCE, self.get_source, "The source that the image is built from"),
            ApiRoute("PUT", _SOURCE, self.set_source, "Link a source, or change it"),
            ApiRoute("DELETE", _SOURCE, self.unlink, "Unlink the source", 204),
            ApiRoute("GET", _BUILDS, self.list_all, "List builds"),
            ApiRoute("POST", _BUILDS, self.start, "Start builds of a branch or tag", 202),
            ApiRoute("GET", one, self.get, "One build"),
            ApiRoute("GET", one + "/log", self.get_log, "A build's log, as text"),
            ApiRoute("POST", one + "/cancel", self.cancel, "Cancel a build", 202),
        )

    def _describe_source(
        self, call: ApiCall, connection: Connection, repository_id: int
    ) -> dict[str, Any]:
        found, sealer = sources.get(connection, repository_id), self._automation.sealer
        rules = sources.list_rules(connection, repository_id)
        base = call.services.base_url(call.request)
        return {
            "source_url": found.url,
            "build_settings": [
                {name: getattr(rule, name) for name in BuildRule.__slots__} for rule in rules
            ],
            "envvars": sources.read_arguments(found, sealer),
            "poll_interval": found.poll_s,
            "deploy_key": found.deploy_key_public,
            "trigger_url": f"{base}/hooks/{found.trigger_id}",
            "trigger_secret": sealer.open(found.trigger_secret),
        }

    async def get_source(self, call: ApiCall) -> web.Response:
        def work(connection: Connection) -> dict[str, Any]:
            return self._describe_source(call, connection, call.demand(connection).repository.id)

        return answer(await call.read(work))

    async def set_source(self, call: ApiCall, given: _Source) -> web.Response:
        sealer = self._automation.sealer

        def work(connection: Connection) -> dict[str, Any]:
            seen = call.demand(connection)
            repository_id = seen.repository.id
            if given.source_url:
                who = name_source_holder(seen, call.caller)
                remote = parse_remote(given.source_url, self._automation.settings.git_folders)
                sources.link(connection, repository_id, remote, who=who, sealer=sealer)
            sources.get(connection, repository_id)
            if given.build_settings is not None:
                rules = [BuildRule(**msgspec.structs.asdict(each)) for each in given.build_settings]
                sources.set_rules(connection, repository_id, rules)
            if given.envvars is not None:
                lines = "\n".join(f"{name}={value}" for name, value in given.envvars.items())
                arguments = sources.parse_arguments(lines)
                sources.set_arguments(connection, repository_id, arguments, sealer)
            if given.poll_interval is not None:
                sources.set_poll(connection, repository_id, given.poll_interval)
            return self._describe_source(call, connection, repository_id)

        return answer(await call.write(work))

    async def unlink(self, call: ApiCall) -> web.Response:
        """Disconnect the repository from the git source of its automated builds."""

        def work(connection: Connection) -> None:
            sources.unlink(connection, call.demand(connection).repository.id)

        await call.write(work)
        return answer_empty()

    async def list_all(self, call: ApiCall) -> web.Response:
        part = call.part()

        def work(connection: Connection) -> tuple[list[AutomatedBuild], int]:
            repository_id = call.demand(connection).repository.id
            return queue.list_builds(connection, repository_id, limit=part.size, offset=part.offset)

        found, count = await call.read(work)
        return call.page(part, count, [build_shape(each) for each in found])

    async def start(self, call: ApiCall, given: _Start) -> web.Response:

        def work(connection: Connection) -> list[dict[str, Any]]:
            repository_id, who = call.demand(connection).repository.id, call.account().name
            made = start_builds(
                connection, repository_id, given.source_type, given.source_name, who=who
            )
            return [build_shape(queue.get(connection, each)) for each in made]

        made = await call.write(work)
        self._automation.wake()
        return answer({"builds": made}, 202)

    async def get(self, call: ApiCall) -> web.Response:
        return answer(build_shape(await call.read(lambda connection: _get_build(connection, call))))

    async def get_log(self, call: ApiCall) -> web.Response:
        build = await call.read(lambda connection: _get_build(connection, call))
        automation = self._automation
        text = await automation.workers.run(automation.logs.read, build.id)
        return web.Response(body=text, content_type="text/plain", charset="utf-8")

    async def cancel(self, call: ApiCall) -> web.Response:
        def work(connection: Connection) -> AutomatedBuild:
            found = _get_build(connection, call)
            queue.request_cancel(connection, found)
            return found

        found = await call.write(work)
        if found.state == BuildStatus.RUNNING:
            self._automation.cancel_running(found.id)
        return answer({"id": found.id}, 202)


def _get_build(connection: Connection, call: ApiCall) -> AutomatedBuild:
    """Raises BuildNotFound, InvalidArgument."""
    repository_id, text = call.demand(connection).repository.id, call.text("id")
    if not (text.isascii() and text.isdecimal() and len(text) <= _DIGITS):
        raise InvalidArgument("a build's id is a number")
    return queue.get(connection, int(text), repository_id)
