"""The API (v1.51) whole: every endpoint is served, or refused by its name."""

import inspect
import pkgutil
import re
from importlib import import_module
from unittest.mock import Mock

from sampan.server import routers
from sampan.server.routers.unsupported import make_unsupported_routes

API = {
    "DELETE": """
        /configs/{} /containers/{} /containers/{}/checkpoints/{} /images/{} /networks/{} /nodes/{}
        /plugins/{} /secrets/{} /services/{} /volumes/{}
    """,
    "GET": """
        /_ping /configs /configs/{} /containers/json /containers/{}/archive /containers/{}/attach/ws
        /containers/{}/changes /containers/{}/checkpoints /containers/{}/export /containers/{}/json
        /containers/{}/logs /containers/{}/stats /containers/{}/top /distribution/{}/json /events
        /exec/{}/json /images/get /images/json /images/search /images/{}/get /images/{}/history
        /images/{}/json /info /networks /networks/{} /nodes /nodes/{} /plugins /plugins/privileges
        /plugins/{}/json /secrets /secrets/{} /services /services/{} /services/{}/logs /swarm
        /swarm/unlockkey /system/df /tasks /tasks/{} /tasks/{}/logs /version /volumes /volumes/{}
    """,
    "HEAD": """
        /_ping /containers/{}/archive
    """,
    "POST": """
        /auth /build /build/cancel /build/prune /commit /configs/create /configs/{}/update
        /containers/create /containers/prune /containers/{}/attach /containers/{}/checkpoints
        /containers/{}/exec /containers/{}/kill /containers/{}/pause /containers/{}/rename
        /containers/{}/resize /containers/{}/restart /containers/{}/start /containers/{}/stop
        /containers/{}/unpause /containers/{}/update /containers/{}/wait /exec/{}/resize
        /exec/{}/start /grpc /images/create /images/load /images/prune /images/{}/push
        /images/{}/tag /networks/create /networks/prune /networks/{}/connect /networks/{}/disconnect
        /nodes/{}/update /plugins/create /plugins/pull /plugins/{}/disable /plugins/{}/enable
        /plugins/{}/push /plugins/{}/set /plugins/{}/upgrade /secrets/create /secrets/{}/update
        /services/create /services/{}/update /session /swarm/init /swarm/join /swarm/leave
        /swarm/unlock /swarm/update /volumes/create /volumes/prune
    """,
    "PUT": """
        /containers/{}/archive /volumes/{}
    """,
}


def built():
    """The routes of all routers, except the routes that reject unsupported endpoints."""
    for module in pkgutil.iter_modules(routers.__path__, f"{routers.__name__}."):
        for name, kind in vars(import_module(module.name)).items():
            if kind is make_unsupported_routes:
                continue
            if re.fullmatch(r"\w+Router|make_\w+_routes", name) and kind.__module__ == module.name:
                made = kind(**dict.fromkeys(inspect.signature(kind).parameters, Mock()))
                yield from made if isinstance(made, list) else made.routes()


def shape(method, template):
    """The endpoint whatever its holes are called."""
    return method, re.sub(r"\{[^}]*\}", "{}", template)


def test_each_endpoint_of_the_api_is_served_or_refused():
    served = {shape(route.method, route.template) for route in built()}
    refused = {shape(route.method, route.template) for route in make_unsupported_routes()}
    known = {(method, path) for method, paths in API.items() for path in paths.split()}
    assert refused == known - served
