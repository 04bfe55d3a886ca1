"""This engine's own routes that export definitions and create objects from them."""

from sampan.engine.definitions.model import EngineDefinitions
from sampan.engine.definitions.service import DefinitionService
from sampan.server.routes import EngineRoute, answer, with_body


def make_definition_routes(service: DefinitionService) -> list[EngineRoute]:
    create = with_body(EngineDefinitions, lambda _call, wanted: service.create(wanted))
    return [
        answer("GET /sampan/definitions", lambda call: service.export(call.texts("container"))),
        answer("POST /sampan/definitions", create),
    ]
