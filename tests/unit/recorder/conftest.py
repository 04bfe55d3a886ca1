"""The fixtures of the engine that a recorder needs."""

from unit.engine.conftest import database, paths, registry, shared  # noqa: F401 - fixtures
