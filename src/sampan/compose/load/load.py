"""Loading a project: the one function that commands call.

    files -> trees (read, interpolate, extends, include, merge, schema, canonical, checks, paths)
          -> normalise -> decode -> profiles, consistency, selection -> environment -> Project

Each step is a separate module, and is pure except for the files that it reads. This module only
runs them in order. Any error in a file raises a `ComposeError` with file, line and key.
"""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from sampan.compose.load.consistency import check_project
from sampan.compose.load.decode import decode
from sampan.compose.load.environment import (
    resolve_environment,
    resolve_labels,
    warn_of_empty_label_files,
)
from sampan.compose.load.errors import BadKey, BadSyntax, ComposeError
from sampan.compose.load.files import (
    ProjectFileOptions,
    ProjectFiles,
    check_project_name,
    find_project_files,
    normalise_project_name,
)
from sampan.compose.load.normalise import normalise
from sampan.compose.load.selection import (
    apply_profiles,
    drop_unused_resources,
    enable_services,
    select_services,
)
from sampan.compose.load.template import limit_expansion, substitute
from sampan.compose.load.trees import LoadDiagnostics, TreeLoader, TreeOptions
from sampan.compose.model.label_checks import list_label_warnings
from sampan.compose.model.model import (
    ComposeNetwork,
    ComposeService,
    ComposeVolume,
    FileObject,
    Model,
    Project,
)
from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord, replace

_RESOURCE_TYPES: tuple[tuple[str, type], ...] = (
    ("networks", ComposeNetwork),
    ("volumes", ComposeVolume),
    ("secrets", FileObject),
    ("configs", FileObject),
    ("models", Model),
)


class LoadOptions(ProjectFileOptions, frozen=True, kw_only=True):
    """Options for loading a project; empty options get Docker Compose's defaults.

    `environment` is the process's own and is read for COMPOSE_FILE, COMPOSE_PROJECT_NAME,
    COMPOSE_PROFILES, COMPOSE_ENV_FILES, COMPOSE_PATH_SEPARATOR and for interpolation. `stdin` is
    the text for the file `-`. `services` selects services, with their dependencies. The defaults
    are those of `up`.
    """

    project_name: str = ""
    profiles: Sequence[str] = ()
    services: Sequence[str] = ()
    dependencies: bool = True  # also select the selected services' dependencies
    all_resources: bool = False  # retain resources that no service uses
    stdin: str | None = None
    interpolate: bool = True
    normalise: bool = True
    resolve_paths: bool = True
    resolve_environment: bool = True
    discard_label_files: bool = False
    check_consistency: bool = True
    is_stack: bool = False  # allow the labels that only swarm services have


class LoadedTree(LightRecord, frozen=True):
    """A canonical tree with its project's name, files, variables and warnings."""

    tree: dict[str, Any]
    name: str
    project_files: ProjectFiles
    environment: dict[str, str]
    diagnostics: LoadDiagnostics


def load_project(options: LoadOptions) -> Project:
    """Load the project with the services of its active profiles; it holds its warnings.

    Selecting a service also activates its profiles. Services with triggers go to `jobs`. Raises
    ComposeError for an invalid Compose file, and NotFound for a missing file or service.
    """
    loaded = load_tree(options)
    try:
        project = apply_profiles(
            _decode_project(loaded), _list_profiles(options, loaded.environment)
        )
        if options.check_consistency:
            check_project(project)
            project = _unify_replicas(project)
        project = enable_services(project, options.services)
        project = select_services(project, options.services, dependencies=options.dependencies)
        if not options.all_resources:
            project = drop_unused_resources(project)
        services = _resolve_service_files(project, options, loaded.diagnostics)
    except BadKey as error:
        raise loaded.diagnostics.locate_error(error) from error
    return replace(
        project,
        services={name: service for name, service in services.items() if service.triggers is None},
        jobs={name: service for name, service in services.items() if service.triggers is not None},
        warnings=(
            *loaded.diagnostics.warnings,
            *list_label_warnings(replace(project, services=services), is_stack=options.is_stack),
        ),
        version=loaded.diagnostics.version,
        source_files={
            name: _list_source_files(project, service, loaded.diagnostics)
            for name, service in project.services.items()
        },
    )


def _list_source_files(
    project: Project, service: ComposeService, diagnostics: LoadDiagnostics
) -> tuple[str, ...]:
    """Return the sorted absolute paths of the files from which a service's containers are made.

    These are all loaded Compose and env files, and the service's label, env, secret and config
    files.
    """
    paths = {*diagnostics.files, *service.label_file}
    paths.update(file.path for file in service.env_file if Path(file.path).is_file())
    for declared, references in (
        (project.secrets, service.secrets),
        (project.configs, service.configs),
    ):
        paths.update(
            declared[reference.source].file
            for reference in references
            if reference.source in declared
        )
    return tuple(sorted({os.path.normpath(path) for path in paths if path.startswith("/")}))


def load_tree(options: LoadOptions) -> LoadedTree:
    """Load the files into one canonical tree; without `interpolate`, it keeps its variables.

    Raises ComposeError for an invalid or empty file, NotFound for a missing file, and
    InvalidArgument for an empty or invalid project name.
    """
    project_files = find_project_files(options)
    diagnostics = LoadDiagnostics()
    diagnostics.files.update(project_files.loaded_env_files)
    for warning in project_files.warnings:
        diagnostics.warn(warning)
    settings = TreeOptions(
        interpolate=options.interpolate,
        resolve_paths=options.resolve_paths,
        stdin=options.stdin or "",
        home=project_files.environment.get("HOME", ""),
    )
    loader = TreeLoader(settings, diagnostics)
    name = _choose_name(options, project_files, loader)
    # Without interpolation, the tree must not depend on the environment at all.
    variables = project_files.environment if options.interpolate else {}
    environment = {**variables, "COMPOSE_PROJECT_NAME": name}
    tree = loader.load(project_files.files, project_files.directory, environment)
    if not tree:
        raise ComposeError("empty compose file", file=project_files.files[0])
    if not name:
        raise InvalidArgument(
            "project name must not be empty",
            hint="set it with --project-name or the top-level `name` key",
        )
    if options.normalise:
        try:
            normalise(tree, name, environment)
        except BadKey as error:
            raise diagnostics.locate_error(error) from error
    return LoadedTree(tree, name, project_files, environment, diagnostics)


def read_project_name(options: LoadOptions) -> str:
    """Return the project's name, without validating or interpolating the rest of its files.

    Raises SampanError if a file is missing or is not YAML, since its `name` is then unknown.
    """
    project_files = find_project_files(options)
    loader = TreeLoader(TreeOptions(stdin=options.stdin or ""), LoadDiagnostics())
    for file in project_files.files:
        loader.get_documents(file)
    return _choose_name(options, project_files, loader)


def _choose_name(options: LoadOptions, project_files: ProjectFiles, loader: TreeLoader) -> str:
    """Choose the project's name: from the option, environment, last `name` key or directory.

    The first two raise InvalidArgument if they are invalid; the others are normalized.
    """
    explicit_name = options.project_name or project_files.environment.get(
        "COMPOSE_PROJECT_NAME", ""
    )
    if explicit_name:
        return check_project_name(explicit_name)
    project_name = ""
    for file in project_files.files:
        try:
            for document in loader.get_documents(file):
                if isinstance(document.tree, dict) and document.tree.get("name"):
                    project_name = str(document.tree["name"])
        except BadSyntax:
            break  # reported later, when the file is fully loaded
    if options.interpolate:
        project_name = substitute(project_name, limit_expansion(project_files.environment.get))
    return normalise_project_name(project_name or project_files.directory.name)


def _list_profiles(options: LoadOptions, environment: Mapping[str, str]) -> list[str]:
    """Return the given profiles, or else those in COMPOSE_PROFILES."""
    if options.profiles:
        return list(options.profiles)
    return [profile.strip() for profile in environment.get("COMPOSE_PROFILES", "").split(",")]


def _decode_project(loaded: LoadedTree) -> Project:
    """Decode the tree into a project, in name order; jobs are still among its services.

    Fills secrets and configs from their environment variables. Raises BadKey, also if a job has the
    name of a service.
    """
    tree = loaded.tree
    services: dict[str, ComposeService] = {}  # with the jobs, until the project is loaded
    for kind in ("services", "jobs"):
        for name, service in sorted((tree.get(kind) or {}).items()):
            if name in services:
                raise BadKey((kind, name), "has the name of a service", separator=" ")
            services[name] = decode(ComposeService, service or {}, (kind, name), name=name)
    resources: dict[str, Any] = {
        kind: {
            key: decode(record, value or {}, (kind, key))
            for key, value in sorted((tree.get(kind) or {}).items())
        }
        for kind, record in _RESOURCE_TYPES
    }
    for kind in ("secrets", "configs"):
        resources[kind] = {
            key: _fill_content(resource, loaded, kind, key)
            for key, resource in resources[kind].items()
        }
    return Project(
        name=loaded.name,
        working_dir=loaded.project_files.directory,
        files=loaded.project_files.files,
        env_files=loaded.project_files.env_files,
        environment=loaded.environment,
        services=services,
        extensions={key: value for key, value in tree.items() if key.startswith("x-")},
        **resources,
    )


def _fill_content(file_object: FileObject, loaded: LoadedTree, kind: str, key: str) -> FileObject:
    """Fill a secret's or config's content from the environment variable it names, if set.

    An included project's own value takes precedence.
    """
    if not file_object.environment:
        return file_object
    content = loaded.diagnostics.included_contents.get(
        (kind, key), loaded.environment.get(file_object.environment)
    )
    return file_object if content is None else replace(file_object, content=content)


def _unify_replicas(project: Project) -> Project:
    """Return the project with `scale` copied to `deploy.replicas`, where `deploy` exists."""
    services = {}
    for name, service in project.services.items():
        if service.scale is not None and service.deploy is not None:
            deploy = replace(service.deploy, replicas=service.scale)
            service = replace(service, deploy=deploy)
        services[name] = service
    return replace(project, services=services)


def _resolve_service_files(
    project: Project, options: LoadOptions, diagnostics: LoadDiagnostics
) -> dict[str, ComposeService]:
    """Return the services with their label files and, if requested, env files merged in.

    Adds warnings about empty label files and unset variables to `diagnostics`.
    """
    services = {}
    for name, service in project.services.items():
        label_files = service.label_file
        service = resolve_labels(service, discard=options.discard_label_files)
        warn_of_empty_label_files(service, label_files, diagnostics.warn)
        if options.resolve_environment:
            service = resolve_environment(service, project.environment, diagnostics.warn)
        services[name] = service
    return services
