"""`config`: print the project in canonical form, or a list such as its services or volumes.

The output matches Docker Compose byte for byte. Dollar signs are doubled so that the output can be
loaded again. `--no-interpolate` prints the merged tree before it is converted to the model, with
variables unexpanded.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from sampan.cli.command import Exit
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.output import align_columns
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.load.consistency import check_container_names
from sampan.compose.load.interpolate import list_variables
from sampan.compose.load.load import load_project, load_tree
from sampan.compose.model.encode import to_json, to_yaml
from sampan.compose.model.hashes import hash_service
from sampan.compose.model.label_checks import list_deploy_warnings
from sampan.compose.model.render import render_project
from sampan.compose.model.updates import read_update_settings
from sampan.compose.plan.ordering import order_services
from sampan.lib.jsontext import decode
from sampan.lib.records import replace
from sampan.lib.text.flags import Flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.context import Context
    from sampan.compose.load.load import LoadOptions
    from sampan.compose.model.model import ComposeService, Project
    from sampan.lib.text.flags import Flags

MIN_COLUMN_WIDTH = 20
_LIST_FLAGS = (  # if several are given, the first in this order takes precedence
    *("services", "volumes", "networks", "models", "hash"),
    *("profiles", "images", "variables", "environment"),
)


def run_compose_config(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Print the project or one of its lists; --output writes the project to a file.

    A list flag takes precedence over --quiet and --output. With --quiet, only validates the files.
    Raises Exit for an unsupported --format.
    """
    list_flag = next((name for name in _LIST_FLAGS if flags.value(name)), "")
    if list_flag == "variables":
        _print_variables(context, flags, names)
    elif list_flag:
        context.cli.out(
            "".join(f"{line}\n" for line in _list_lines(context, flags, names, list_flag))
        )
    if list_flag:
        return
    output_format = flags.get_text("format") or "yaml"
    if output_format not in {"yaml", "json"}:
        raise Exit(1, f'unsupported format "{output_format}"')
    is_raw = flags.get_bool("no-interpolate")
    if flags.get_bool("quiet") and not is_raw:
        _load_checked(context, flags, names)
        return
    text = (
        _format_tree(context, flags, names, output_format)
        if is_raw
        else _format_project(context, flags, names, output_format)
    )
    if flags.get_bool("quiet"):
        return
    if flags.get_text("output"):
        Path(flags.get_text("output")).write_text(text, encoding="utf-8")
    else:
        context.cli.out(text)


def _make_load_options(context: ComposeContext, flags: Flags, names: list[str]) -> LoadOptions:
    """Return the load options with the `--no-*` flags applied; label files are discarded.

    `--compatibility` also disables normalization.
    """
    consistent = not flags.get_bool("no-consistency")
    return replace(
        context.make_load_options(names),
        interpolate=not flags.get_bool("no-interpolate"),
        normalise=not (flags.get_bool("no-normalize") or context.flags.get_bool("compatibility")),
        resolve_paths=not flags.get_bool("no-path-resolution"),
        resolve_environment=not flags.get_bool("no-env-resolution"),
        check_consistency=consistent,
        discard_label_files=True,
    )


def _load_project(
    context: ComposeContext, flags: Flags, names: list[str], *, environment: bool = True
) -> Project:
    """Load the Compose project for the named services, and print its warnings.

    With `environment` false, env files are not read.
    """
    options = _make_load_options(context, flags, names)
    if not environment:
        options = replace(options, resolve_environment=False)
    project = load_project(options)
    for warning in (*project.warnings, *list_deploy_warnings(project)):
        context.warn(warning)
    return project


def _load_checked(context: ComposeContext, flags: Flags, names: list[str]) -> Project:
    """Load the project; check its `x-sampan` and, unless `--no-consistency`, container names."""
    project = _load_project(context, flags, names)
    for service in () if flags.get_bool("no-interpolate") else project.services.values():
        read_update_settings(project, service)
    if not flags.get_bool("no-consistency"):
        check_container_names(project)
    return project


def _format_project(
    context: ComposeContext, flags: Flags, names: list[str], output_format: str
) -> str:
    """Load the project and render it in canonical form; `output_format` is "json" or "yaml".

    Dollar signs are doubled. `--resolve-image-digests` pins the images; `--lock-image-digests` does
    too, and keeps only the services' images.
    """
    project = _load_checked(context, flags, names)
    digests_only = flags.get_bool("lock-image-digests")
    if digests_only or flags.get_bool("resolve-image-digests"):
        project = pin_project(project, context.cli)
    rendered = render_project(project, json=output_format == "json")
    if digests_only:
        rendered = {
            "services": {
                name: _keep_image_only(service) for name, service in rendered["services"].items()
            }
        }
    text = to_json(rendered) if output_format == "json" else to_yaml(rendered)
    return text.replace("$", "$$")


def _keep_image_only(service: dict[str, Any]) -> dict[str, Any]:
    """Reduce a service to its image, with any command and entrypoint set to null."""
    nulls = {key: None for key in ("command", "entrypoint") if key in service}
    return nulls | {key: service[key] for key in ("image",) if key in service}


def _format_tree(
    context: ComposeContext, flags: Flags, names: list[str], output_format: str
) -> str:
    """Render the merged Compose files as JSON or YAML, without building a project.

    Keys are sorted, and warnings are printed. The image digest flags apply as in `_format_project`.
    """
    merged = load_tree(_make_load_options(context, flags, names))
    for warning in merged.diagnostics.warnings:
        context.warn(warning)
    tree = merged.tree
    if flags.get_bool("lock-image-digests") or flags.get_bool("resolve-image-digests"):
        tree = pin_tree(tree, context.cli)
    if flags.get_bool("lock-image-digests"):
        services = tree.get("services") or {}
        tree = {
            "services": {
                name: _keep_image_only(service or {}) for name, service in services.items()
            }
        }
    return to_json(_sort_keys(tree)) if output_format == "json" else to_yaml(tree, sort=True)


def _sort_keys(value: Any) -> Any:
    """Return a copy with the keys of all nested dicts sorted."""
    if isinstance(value, dict):
        return {key: _sort_keys(value[key]) for key in sorted(value)}
    return [_sort_keys(element) for element in value] if isinstance(value, list) else value


def _list_lines(
    context: ComposeContext, flags: Flags, names: list[str], list_flag: str
) -> list[str]:
    """Return the output lines for the list flag `list_flag`, such as "services".

    Services are in dependency order. `names` applies only to profiles, images and environment;
    hashes are selected by the value of --hash.
    """
    if list_flag == "services" and flags.get_bool("no-interpolate"):
        return sorted(load_tree(_make_load_options(context, flags, [])).tree.get("services") or {})
    selected = names if list_flag in {"profiles", "images", "environment"} else []
    if list_flag == "hash" and flags.get_text("hash") != "*":
        selected = flags.get_text("hash").split(",")
    # Hashes include the env files, so that they match the containers' labels.
    project = _load_project(
        context, flags, selected, environment=list_flag in {"hash", "environment"}
    )
    all_services = project.get_all_services().values()
    enabled = sorted(project.list_enabled(), key=lambda service: service.name)
    listers: dict[str, Callable[[], list[str]]] = {
        "services": lambda: order_services(project.services),
        "volumes": lambda: sorted(project.volumes),
        "networks": lambda: sorted(project.networks),
        "models": lambda: [model.model for model in project.models.values() if model.model],
        "hash": lambda: [
            f"{service.name} {hash_service(service)}"
            for service in enabled
            if not selected or service.name in selected
        ],
        "profiles": lambda: sorted(
            {profile for service in all_services for profile in service.profiles}
        ),
        "images": lambda: [get_service_image_name(project, service) for service in enabled],
        "environment": lambda: sorted(f"{key}={text}" for key, text in project.environment.items()),
    }
    return listers[list_flag]()


def _print_variables(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Print the variables that the Compose files interpolate, with their defaults.

    The output is a table sorted by name, or JSON or YAML with --format.
    """
    options = replace(_make_load_options(context, flags, names), interpolate=False)
    variables: dict[str, dict[str, object]] = {}
    for variable in list_variables(load_tree(options).tree):
        operator = variable.operator[-1:]
        variables[variable.name] = {
            "Name": variable.name,
            "DefaultValue": variable.argument if operator == "-" else "",
            "PresenceValue": variable.argument if operator == "+" else "",
            "Required": operator == "?",
        }
    variables = dict(sorted(variables.items()))
    match flags.get_text("format"):
        case "json":
            context.println(to_json(variables, indent_width=4) + "\n")
        case "yaml":
            lowercased = {
                name: {k.lower(): v for k, v in variable.items()}
                for name, variable in variables.items()
            }
            context.cli.out(to_yaml(lowercased, indent_width=4))
        case _:
            rows = [["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"]]
            for name, row in variables.items():
                values = (str(row[key]) for key in ("DefaultValue", "PresenceValue"))
                rows.append([name, str(row["Required"]).lower(), *values])
            context.cli.out(align_columns(rows, min_width=MIN_COLUMN_WIDTH, gap=3))


CONFIG = ComposeSubcommand(
    run_compose_config,
    flags=(
        Flag("--environment", "Print environment used for interpolation."),
        Flag("--format string", "Format the output. Values: [yaml | json]"),
        Flag("--hash string", "Print the service config hash, one per line."),
        Flag("--images", "Print the image names, one per line."),
        Flag("--lock-image-digests", "Produces an override file with image digests"),
        Flag("--models", "Print the model names, one per line."),
        Flag("--networks", "Print the network names, one per line."),
        Flag(
            "--no-consistency",
            "Don't check model consistency - warning: may produce invalid Compose output",
        ),
        Flag("--no-env-resolution", "Don't resolve service env files"),
        Flag("--no-interpolate", "Don't interpolate environment variables"),
        Flag("--no-normalize", "Don't normalize compose model"),
        Flag("--no-path-resolution", "Don't resolve file paths"),
        Flag("-o, --output string", "Save to file (default to stdout)"),
        Flag("--profiles", "Print the profile names, one per line."),
        Flag("-q, --quiet", "Only validate the configuration, don't print anything"),
        Flag("--resolve-image-digests", "Pin image tags to digests"),
        Flag("--services", "Print the service names, one per line."),
        Flag("--variables", "Print model variables and default values."),
        Flag("--volumes", "Print the volume names, one per line."),
    ),
)


def pin_project(project: Project, context: Context) -> Project:
    """Return the project with every service's image named by digest. Raises EngineError.

    The images of jobs and `pre_start` hooks are pinned too.
    """

    def pin_service(service: ComposeService) -> ComposeService:
        hooks = tuple(
            replace(hook, image=pin_image(hook.image, context)) for hook in service.pre_start
        )
        return replace(service, image=pin_image(service.image, context), pre_start=hooks)

    services = {name: pin_service(service) for name, service in project.services.items()}
    jobs = {name: pin_service(job) for name, job in project.jobs.items()}
    return replace(project, services=services, jobs=jobs)


def pin_tree(tree: dict[str, Any], context: Context) -> dict[str, Any]:
    """Return a file's tree with every service's image named by digest. Raises EngineError."""
    services = {
        name: {**service, "image": pin_image(service["image"], context)}
        if service and service.get("image")
        else service
        for name, service in (tree.get("services") or {}).items()
    }
    return {**tree, "services": services}


def pin_image(image: str, context: Context) -> str:
    """Return the image's canonical name pinned to its current registry digest.

    An existing digest is kept without the tag and without a registry lookup; "" is returned as is.
    Raises EngineError if the lookup fails.
    """
    from sampan.cli.credentials import make_auth_header
    from sampan.client.exchange import quote
    from sampan.oci.digest import parse_digest
    from sampan.oci.reference import parse_reference

    if not image:
        return image
    reference = parse_reference(image).with_default_tag()
    if reference.digest is not None:
        return f"{reference.name}@{reference.digest}"  # the digest makes the tag irrelevant
    response = context.client.call(
        "GET",
        f"/distribution/{quote(str(reference))}/json",
        headers={"X-Registry-Auth": make_auth_header(context, reference.name)},
    )
    digest = decode(response.read().decode())["Descriptor"]["digest"]
    return str(reference.with_digest(parse_digest(digest)))
