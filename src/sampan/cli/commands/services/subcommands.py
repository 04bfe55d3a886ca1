"""`service create`, `update`, `rebalance`, `rollback`, `scale` and `rm`."""

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.serviceflags.table import CREATE as CREATE_FLAGS
from sampan.cli.serviceflags.table import UPDATE as UPDATE_FLAGS
from sampan.cli.type_hints import Document
from sampan.client.access_labels import require_egress_support
from sampan.client.api import encode_body
from sampan.client.exchange import quote
from sampan.errors import SampanError
from sampan.lib.jsontext import decode
from sampan.lib.text.flags import Flag, Flags

JSON_HEADERS = {"Content-Type": "application/json"}
REUSE_REGISTRY_AUTH = ("registryAuthFrom", "spec")  # for an update that sends no credentials
REFRESH_IMAGE = ("refreshImage", "1")  # the manager looks up the id of an unpushed image again
KEEP_IMAGE = ("refreshImage", "0")


def service_path(name: str, suffix: str = "") -> str:
    """Return the API path of a service, followed by `suffix`, such as "/update"."""
    return f"/services/{quote(name)}{suffix}"


def get_service(context: Context, name: str) -> Document:
    """Fetch a service without inserted defaults. Raises EngineError if it does not exist."""
    service: Document = context.client.get(service_path(name), [("insertDefaults", "false")])
    return service


def post_spec(
    context: Context, path: str, spec: Document, headers: dict[str, str], *query: tuple[str, str]
) -> Document:
    """Post a service's spec, print the response's warnings, and return the response body."""
    for labelled in (spec, spec["TaskTemplate"].get("ContainerSpec") or {}):
        require_egress_support(context.client, labelled.get("Labels") or ())
    headers = JSON_HEADERS | headers
    body = encode_body(spec)
    response = context.client.call("POST", path, query=query, headers=headers, body=body)
    result: Document = decode(response.read())
    for warning in result.get("Warnings") or ():
        context.err(f"{warning}\n")
    return result


def post_update(
    context: Context, service: Document, headers: dict[str, str], *query: tuple[str, str]
) -> None:
    """Submit `service["Spec"]` as an update to the version in `service`."""
    version = ("version", str(service["Version"]["Index"]))
    path = service_path(service["ID"], "/update")
    post_spec(context, path, service["Spec"], headers, version, *query)


def wait_unless_detached(
    context: Context, flags: Flags, service_id: str, *, is_update: bool = False
) -> None:
    """Show the progress until the service has converged, unless `--detach` is on.

    --quiet hides the progress. Raises Exit if an update is paused or, with `is_update`, rolled
    back.
    """
    if flags.get_bool("detach"):
        return
    from sampan.cli.commands.services.convergence import wait_until_converged

    wait_until_converged(context, service_id, quiet=flags.get_bool("quiet"), is_update=is_update)


def run_service_create(context: Context, flags: Flags, args: list[str]) -> None:
    """Create a service, print its ID, and wait for convergence unless --detach is set.

    The image is pinned to its digest unless --no-resolve-image is set; a failed lookup is a
    warning.
    """
    from sampan.cli.serviceflags.creation import make_service_spec
    from sampan.cli.serviceflags.references import make_auth_headers, pin_image

    spec = make_service_spec(context.client, flags, args)
    warning = "" if flags.get_bool("no-resolve-image") else pin_image(context, spec)
    headers = make_auth_headers(context, spec, send=flags.get_bool("with-registry-auth"))
    created = post_spec(context, "/services/create", spec, headers)
    context.err(warning)
    context.println(created["ID"])
    wait_unless_detached(context, flags, created["ID"])


def run_service_update(context: Context, flags: Flags, args: list[str]) -> None:
    """Update or roll back a service, and wait for convergence unless --detach is set.

    Prints its name. The image is resolved again only with --image. Raises Exit if --rollback has
    other update flags, or, while waiting, if the update is paused or rolled back.
    """
    if flags.get_bool("rollback"):
        explicit_flags = {flag.name for flag in UPDATE_FLAGS if flags.is_set(flag.name)}
        if explicit_flags - {"rollback", "detach", "quiet"}:
            raise Exit(1, "other flags may not be combined with --rollback")
        run_service_rollback(context, flags, args)
        return
    from sampan.cli.serviceflags.references import make_auth_headers, pin_image
    from sampan.cli.serviceflags.update import update_spec

    service = get_service(context, args[0])
    spec = service["Spec"]
    update_spec(context.client, spec, flags)
    should_pin = flags.is_set("image") and not flags.get_bool("no-resolve-image")
    warning = pin_image(context, spec) if should_pin else ""
    headers = make_auth_headers(context, spec, send=flags.get_bool("with-registry-auth"))
    query = [] if headers else [REUSE_REGISTRY_AUTH]
    query.append(REFRESH_IMAGE if flags.is_set("image") else KEEP_IMAGE)
    post_update(context, service, headers, *query)
    context.err(warning)
    context.println(args[0])
    wait_unless_detached(context, flags, service["ID"], is_update=True)


def run_service_rollback(context: Context, flags: Flags, args: list[str]) -> None:
    """Revert a service to its previous spec, print its name, and wait unless --detach is set."""
    service = get_service(context, args[0])
    post_update(context, service, {}, ("rollback", "previous"))
    context.println(args[0])
    wait_unless_detached(context, flags, service["ID"])


def run_service_scale(context: Context, flags: Flags, args: list[str]) -> int:
    """Scale each service, and wait for convergence unless --detach is set.

    Returns 1 if any update request fails. Raises Exit for a malformed argument before any change.
    """
    requested: list[tuple[str, int]] = []
    for arg in args:
        name, equals, count = arg.partition("=")
        if not equals or not name:
            raise Exit(1, f"invalid scale specifier '{arg}'.")
        if not count.isdecimal():
            raise Exit(1, f"invalid replicas value {count}: must be a number")
        requested.append((name, int(count)))
    status = 0
    scaled: list[str] = []
    for name, replicas in requested:
        try:
            scaled.append(_scale_service(context, name, replicas))
        except SampanError as error:
            context.err(f"{name}: {error.message}\n")
            status = 1
    for service_id in scaled:
        wait_unless_detached(context, flags, service_id)
    return status


def _scale_service(context: Context, name: str, count: int) -> str:
    """Set a service's replicas or completions, print the count, and return the service's ID.

    Raises SampanError for a global service.
    """
    service = get_service(context, name)
    mode = service["Spec"]["Mode"]
    if mode.get("Replicated") is not None:
        mode["Replicated"]["Replicas"] = count
    elif mode.get("ReplicatedJob") is not None:
        mode["ReplicatedJob"]["TotalCompletions"] = count
    else:
        raise SampanError("scale can only be used with replicated or replicated-job mode")
    post_update(context, service, {})
    context.println(f"{name} scaled to {count}")
    return str(service["ID"])


def run_service_rebalance(context: Context, flags: Flags, names: list[str]) -> int:
    """Rebalance each service's tasks, and wait for convergence unless --detach is set.

    Prints how many tasks move, and waits only for services with moves. Returns 1 if any request
    fails.
    """
    moved: list[str] = []

    def rebalance(name: str) -> str:
        service = get_service(context, name)
        tasks = context.client.post(service_path(service["ID"], "/rebalance"))["Moved"]
        if tasks:
            moved.append(service["ID"])
        return f"{name}: {len(tasks)} {'task moves' if len(tasks) == 1 else 'tasks move'}"

    status = for_each(context, names, rebalance)
    for service_id in moved:
        wait_unless_detached(context, flags, service_id)
    return status


def run_service_rm(context: Context, _flags: Flags, names: list[str]) -> int:
    """Remove services and print each name or error; return 1 if any removal fails."""
    return for_each(context, names, lambda name: context.client.delete(service_path(name)) or name)


_DETACH_FLAG = Flag(
    "-d, --detach", "Exit immediately instead of waiting for the service to converge"
)

CREATE = Command(
    run_service_create, "[OPTIONS] IMAGE [COMMAND] [ARG...]", flags=CREATE_FLAGS, interspersed=False
)
UPDATE = Command(run_service_update, "[OPTIONS] SERVICE", flags=UPDATE_FLAGS)
_WAIT_FLAGS = (_DETACH_FLAG, Flag("-q, --quiet", "Suppress progress output"))
ROLLBACK = Command(run_service_rollback, "[OPTIONS] SERVICE", flags=_WAIT_FLAGS)
REBALANCE = Command(run_service_rebalance, "[OPTIONS] SERVICE [SERVICE...]", flags=_WAIT_FLAGS)
SCALE = Command(run_service_scale, "SERVICE=REPLICAS [SERVICE=REPLICAS...]", flags=(_DETACH_FLAG,))
RM = Command(run_service_rm, "SERVICE [SERVICE...]")
