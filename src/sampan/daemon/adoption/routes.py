"""The wiring and the routes of adoptions. The stream is that of a deploy.

POST /sampan/stacks/NAME/adoption/images?id=   copy an image to the other managers beforehand
POST /sampan/stacks/NAME/adoption              begin an adoption, and follow it
POST /sampan/stacks/NAME/adoption/ID/cancel
"""

from collections.abc import AsyncIterator
from http import HTTPStatus

from aiohttp import web

from sampan.daemon.adoption.project import ProjectHandover
from sampan.daemon.adoption.service import Adoption, AdoptionService
from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.jobs import JobAccess
from sampan.daemon.swarm_backend import LazySwarm
from sampan.engine.deploys.service import DeployService
from sampan.engine.findings import ProblemWatch
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.routers.stacks import describe_client
from sampan.server.routes import EngineRoute, json_route, refresh_before
from sampan.wire import codec
from sampan.wire.projects.adoption import AdoptionRequest

_PATH = "/sampan/stacks/{name}/adoption"


async def start_adoptions(
    core: Core,
    containers: ContainerWiring,
    deploys: DeployService,
    jobs: JobAccess,
    swarm: LazySwarm,
) -> list[EngineRoute]:
    """Resume the adoptions of an earlier daemon, and return the routes."""
    handover = ProjectHandover(
        **core.shared,
        lifecycle=containers.lifecycle,
        networks=deploys.actions.resources.networks,
        volumes=deploys.actions.resources.volumes,
        jobs=jobs,
        job_store=deploys.journal.jobs.store,
    )
    service = AdoptionService(
        documents=core.storage.open_documents("stack-adoptions"),
        handover=handover,
        deploys=deploys,
        swarm=swarm,
    )
    await service.resume()
    core.events.watches.append(ProblemWatch("adoptions", service.list_findings, "ended"))
    containers.lifecycle.remover.prune_exclusions.append(
        lambda container: service.is_adopting(container.project)
    )

    async def adopt(call: EngineCall) -> web.StreamResponse:
        request = await call.body(AdoptionRequest)
        with call.using_trash():
            adoption = await service.begin(call.subject, request, await describe_client())
        return await streams.send_bytes(call, _stream(adoption), JSON, eager_headers=True)

    async def cancel(call: EngineCall) -> None:
        await service.cancel(call.subject, call.params["id"])

    async def copy_image(call: EngineCall) -> None:
        await (await swarm.ensure_loaded()).copy_image(call.text("id"))

    routes = [
        json_route(f"POST {_PATH}/images", copy_image, 204),
        EngineRoute("POST", _PATH, adopt),
        json_route(f"POST {_PATH}/{{id}}/cancel", cancel, 204),
    ]
    return refresh_before(swarm.load_and_refresh, routes)


async def _stream(adoption: Adoption) -> AsyncIterator[bytes]:
    while event := await adoption.events.get():
        yield codec.encode(event)
    if message := "\n".join(adoption.errors):
        yield codec.encode({"Result": "failed", "Status": HTTPStatus.CONFLICT, "Message": message})
    else:
        yield codec.encode({"Result": "done"})
