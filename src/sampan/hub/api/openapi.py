"""The OpenAPI description of the HTTP API, generated from the route table. Pure.

Served at /api/openapi.json. Describes each path's parameters and responses; the fields of the
objects are those of Docker's hub (serializers.py).
"""

import re
from collections.abc import Iterable
from typing import Any

from msgspec import Struct, inspect

from sampan.hub.api.routes import ApiRoute

_PATH_PARAMETER = re.compile(r"\{(\w+)\}")
_PAGED_SUMMARY_PREFIXES = ("List ", "Search repositories", "Team members", "The account's")
_ERROR_RESPONSE = {
    "description": "What went wrong",
    "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Error"}}},
}


_SCALAR_TYPES = {inspect.StrType: "string", inspect.IntType: "integer", inspect.BoolType: "boolean"}


class _Error(Struct):
    detail: str
    message: str


class _Page(Struct):
    count: int
    next: str | None
    previous: str | None
    results: list[dict[str, Any]]


def build_document(endpoints: Iterable[ApiRoute], *, version: str, server: str) -> dict[str, Any]:
    """Build the OpenAPI 3.0.3 document, with optional Bearer or Basic authentication."""
    paths: dict[str, dict[str, Any]] = {}
    for endpoint in endpoints:
        operation = _describe_operation(endpoint)
        paths.setdefault(endpoint.path, {})[endpoint.method.lower()] = operation
    return {
        "openapi": "3.0.3",
        "info": {"title": "Sampan hub", "version": version, "license": {"name": "Apache-2.0"}},
        "servers": [{"url": server}],
        "security": [{"bearer": []}, {"basic": []}, {}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
                "basic": {"type": "http", "scheme": "basic"},
            },
            "schemas": {
                "Error": _make_schema(inspect.type_info(_Error)),
                "Page": _make_schema(inspect.type_info(_Page)),
            },
        },
    }


def _describe_operation(endpoint: ApiRoute) -> dict[str, Any]:
    """Describe a route as an OpenAPI operation, with an ID derived from its method and path.

    A route with `skip_auth` has no security, a paged route has paging parameters, and DELETE has no
    request body.
    """
    operation_id = re.sub(r"[^a-z0-9]+", "-", f"{endpoint.method}-{endpoint.path}".lower()).strip(
        "-"
    )
    operation: dict[str, Any] = {
        "operationId": operation_id,
        "summary": endpoint.summary,
        "parameters": [
            _describe_parameter(name, "path") for name in _PATH_PARAMETER.findall(endpoint.path)
        ],
        "responses": {
            str(endpoint.success_status): _describe_success(endpoint),
            "default": _ERROR_RESPONSE,
        },
    }
    if endpoint.skip_auth:
        operation["security"] = []
    if _is_paged(endpoint):
        operation["parameters"] += [
            _describe_parameter("page", "query", "integer"),
            _describe_parameter("page_size", "query", "integer"),
        ]
    if endpoint.body_type and endpoint.method != "DELETE":
        content = {
            "application/json": {"schema": _make_schema(inspect.type_info(endpoint.body_type))}
        }
        operation["requestBody"] = {"required": True, "content": content}
    return operation


def _is_paged(endpoint: ApiRoute) -> bool:
    """Return whether the route is a GET whose summary starts like that of a paged list."""
    return endpoint.method == "GET" and endpoint.summary.startswith(_PAGED_SUMMARY_PREFIXES)


def _describe_success(endpoint: ApiRoute) -> dict[str, Any]:
    """Describe a route's successful response: a page, an object, or no content for 204 and HEAD."""
    if endpoint.success_status == 204 or endpoint.method == "HEAD":
        return {"description": endpoint.summary}
    schema = {"$ref": "#/components/schemas/Page"} if _is_paged(endpoint) else {"type": "object"}
    return {
        "description": endpoint.summary,
        "content": {"application/json": {"schema": schema}},
    }


def _describe_parameter(name: str, location: str, kind: str = "string") -> dict[str, Any]:
    """Describe an OpenAPI parameter; only a path parameter is required."""
    return {"name": name, "in": location, "required": location == "path", "schema": {"type": kind}}


def _make_schema(kind: inspect.Type) -> dict[str, Any]:
    """Describe a type in the dialect of OpenAPI 3.0, which `msgspec.json.schema` doesn't write.

    Structs and collections are described recursively. A union gives its only member or `oneOf`,
    with `nullable`. Any other type than str, int or bool is an "object".
    """
    if isinstance(kind, inspect.StructType):
        members = {field.encode_name: _make_schema(field.type) for field in kind.fields}
        required = [field.encode_name for field in kind.fields if field.required]
        return {"type": "object", "properties": members} | (
            {"required": required} if required else {}
        )
    if isinstance(kind, inspect.CollectionType):
        return {"type": "array", "items": _make_schema(kind.item_type)}
    if isinstance(kind, inspect.UnionType):
        variants = [
            _make_schema(member)
            for member in kind.types
            if not isinstance(member, inspect.NoneType)
        ]
        return (variants[0] if len(variants) == 1 else {"oneOf": variants}) | {
            "nullable": kind.includes_none
        }
    return {"type": _SCALAR_TYPES.get(type(kind), "object")}
