"""Warn about services that restart after a reboot while a dependency stays stopped. Pure."""

from collections.abc import Collection

from sampan.compose.apply.translate import translate_restart
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.ordering import is_awaited, list_dependencies
from sampan.lib.records import replace


def list_restart_warnings(project: Project, untouched: Collection[str]) -> list[str]:
    """Return a warning for each long-running dependency that is missing a restart policy.

    Only dependents that have a restart policy and are not `untouched` count.
    """
    full_project = replace(project, services=project.get_all_services())
    warnings = []
    for name, dependency in project.services.items():
        if _has_restart_policy(dependency) or is_awaited(full_project, name):
            continue
        dependents = [
            service.name
            for service in project.services.values()
            if service.name not in untouched
            and _has_restart_policy(service)
            and name in list_dependencies(service)
        ]
        if dependents:
            warnings.append(
                f"{name} has no restart policy, so {', '.join(dependents)} would run without it "
                f"after a reboot: add `restart: unless-stopped` to {name}"
            )
    return warnings


def _has_restart_policy(service: ComposeService) -> bool:
    return translate_restart(service)["Name"] not in {"", "no"}
