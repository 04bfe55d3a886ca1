"""The API (v1.51) whole: every endpoint is served, or refused by its name."""

import inspect
import pkgutil
import re
from importlib import import_module
from unittest.mock import Mock

from sampan.server import routers
from sampan.server.routers.unsupported import make_refusals

API = """
GET /containers/json
POST /containers/create
POST /containers/prune
GET /images/json
POST /build/prune
POST /images/create
GET /images/search
POST /images/prune
GET /system/df
GET /images/get
POST /images/load
POST /volumes/create
POST /volumes/prune
POST /networks/create
POST /networks/prune
GET /plugins/privileges
POST /plugins/pull
POST /plugins/create
POST /swarm/init
POST /swarm/join
POST /swarm/leave
POST /swarm/update
GET /swarm/unlockkey
POST /swarm/unlock
POST /services/create
POST /secrets/create
POST /configs/create
POST /build/cancel
POST /build
POST /auth
GET /info
GET /version
GET /_ping
HEAD /_ping
POST /commit
GET /events
GET /volumes
GET /networks
GET /plugins
GET /nodes
GET /swarm
GET /services
GET /tasks
GET /secrets
GET /configs
POST /session
POST /grpc
GET /containers/{id}/attach/ws
DELETE /containers/{id}/checkpoints/{checkpoint}
GET /containers/{id}/json
GET /containers/{id}/top
GET /containers/{id}/logs
GET /containers/{id}/changes
GET /containers/{id}/export
GET /containers/{id}/stats
POST /containers/{id}/resize
POST /containers/{id}/start
POST /containers/{id}/stop
POST /containers/{id}/restart
POST /containers/{id}/kill
POST /containers/{id}/update
POST /containers/{id}/rename
POST /containers/{id}/pause
POST /containers/{id}/unpause
POST /containers/{id}/attach
POST /containers/{id}/wait
HEAD /containers/{id}/archive
GET /containers/{id}/archive
PUT /containers/{id}/archive
POST /containers/{id}/exec
POST /exec/{id}/start
POST /exec/{id}/resize
GET /exec/{id}/json
POST /networks/{id}/connect
POST /networks/{id}/disconnect
POST /nodes/{id}/update
POST /services/{id}/update
GET /services/{id}/logs
GET /tasks/{id}/logs
POST /secrets/{id}/update
POST /configs/{id}/update
GET /containers/{id}/checkpoints
POST /containers/{id}/checkpoints
DELETE /containers/{id}
GET /networks/{id}
DELETE /networks/{id}
GET /nodes/{id}
DELETE /nodes/{id}
GET /services/{id}
DELETE /services/{id}
GET /tasks/{id}
GET /secrets/{id}
DELETE /secrets/{id}
GET /configs/{id}
DELETE /configs/{id}
GET /images/{name:.*}/json
GET /images/{name:.*}/history
POST /images/{name:.*}/push
POST /images/{name:.*}/tag
GET /images/{name:.*}/get
GET /plugins/{name:.*}/json
POST /plugins/{name:.*}/enable
POST /plugins/{name:.*}/disable
POST /plugins/{name:.*}/upgrade
POST /plugins/{name:.*}/push
POST /plugins/{name:.*}/set
GET /distribution/{name:.*}/json
DELETE /images/{name:.*}
GET /volumes/{name:.*}
PUT /volumes/{name:.*}
DELETE /volumes/{name:.*}
DELETE /plugins/{name:.*}
"""


def built():
    """The routes of all routers, whatever they are made of."""
    for found in pkgutil.iter_modules(routers.__path__, f"{routers.__name__}."):
        for name, kind in vars(import_module(found.name)).items():
            if re.fullmatch(r"\w+Router|make_\w+_routes", name) and kind.__module__ == found.name:
                made = kind(**dict.fromkeys(inspect.signature(kind).parameters, Mock()))
                yield from made if isinstance(made, list) else made.routes()


def shape(method, template):
    """The endpoint whatever its holes are called."""
    return method, re.sub(r"\{[^}]*\}", "{}", template)


def test_each_endpoint_of_the_api_is_served_or_refused():
    served = {shape(route.method, route.template) for route in built()}
    refused = {shape(route.method, route.template) for route in make_refusals()}
    assert refused == {shape(*line.split()) for line in API.split("\n") if line} - served
