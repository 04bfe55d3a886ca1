"""Selects parts of a project: active profiles, named services with dependencies, used resources.

All pure: each returns a changed project.
"""

from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from sampan.compose.load.start_hooks import list_hook_containers
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import NotFound
from sampan.lib.records import replace


class NoSuchService(NotFound):
    def __init__(self, name: str) -> None:
        super().__init__(f"no such service: {name}")


def apply_profiles(project: Project, profiles: Iterable[str]) -> Project:
    """Enable the services without profiles and those with one of these (`*`: all)."""
    active = tuple(profiles)

    def is_enabled(service: ComposeService) -> bool:
        return not service.profiles or "*" in active or bool(set(active) & set(service.profiles))

    services = project.get_all_services()
    return replace(
        project,
        services={name: service for name, service in services.items() if is_enabled(service)},
        disabled_services={
            name: service for name, service in services.items() if not is_enabled(service)
        },
        profiles=active,
    )


def enable_services(project: Project, names: Sequence[str]) -> Project:
    """Return the project with the profiles of the named services turned on."""
    added_profiles = [
        profile
        for name in names
        if name not in project.services and name in project.disabled_services
        for profile in project.disabled_services[name].profiles
    ]
    return apply_profiles(project, (*project.profiles, *added_profiles)) if names else project


def select_services(
    project: Project, names: Sequence[str], *, dependencies: bool = True
) -> Project:
    """Keep the named services (patterns allowed) and their dependencies; disable the rest.

    Removes `depends_on` entries for unselected services. Without names, changes nothing. Raises
    NoSuchService, also for a required dependency that is not enabled.
    """
    if not names:
        return project
    selected: set[str] = set()
    for name in names:
        matching = [
            service_name for service_name in project.services if fnmatchcase(service_name, name)
        ]
        if not matching:
            raise NoSuchService(name)
        for match in matching:
            _collect(project, match, selected, dependencies=dependencies)
    enabled = {}
    for name, service in project.services.items():
        if name in selected:
            needed = {
                other: dependency
                for other, dependency in service.depends_on.items()
                if other in selected
            }
            enabled[name] = replace(service, depends_on=needed)
    deselected = {
        name: service for name, service in project.services.items() if name not in selected
    }
    return replace(
        project, services=enabled, disabled_services={**project.disabled_services, **deselected}
    )


def _collect(project: Project, name: str, selected: set[str], *, dependencies: bool) -> None:
    """Add a service's name to `selected`, and recursively those of its dependencies.

    Raises NoSuchService for a required dependency that is not enabled.
    """
    if name in selected:
        return
    selected.add(name)
    for other, dependency in project.services[name].depends_on.items() if dependencies else ():
        if other in project.services:
            _collect(project, other, selected, dependencies=True)
        elif dependency.required:
            raise NoSuchService(other)


def drop_unused_resources(project: Project) -> Project:
    """Keep only the networks, volumes, secrets, configs and models that enabled services use."""
    services = list(project.services.values())
    services += [hook for service in services for hook in list_hook_containers(service)]
    builds = [service.build for service in services if service.build]
    used = {
        "networks": {key for service in services for key in service.networks},
        "volumes": {
            volume.source
            for service in services
            for volume in service.volumes
            if volume.type == "volume"
        },
        "secrets": {secret.source for service in services for secret in service.secrets}
        | {secret.source for build in builds for secret in build.secrets},
        "configs": {config.source for service in services for config in service.configs},
        "models": {key for service in services for key in service.models},
    }
    retained = {
        kind: {key: resource for key, resource in getattr(project, kind).items() if key in keys}
        for kind, keys in used.items()
    }
    return replace(project, **retained)
