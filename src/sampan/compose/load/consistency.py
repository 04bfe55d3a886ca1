"""Checks that the parts of a project fit together: references, contradictions, cycles.

The checks run on the model, in service name order, and raise BadKey for the first error.
"""

from collections.abc import Iterator

from sampan.compose.load.errors import BadKey
from sampan.compose.load.start_hooks import list_hook_containers
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.ordering import DependencyCycle, order_services

_HEALTH_TEST_KINDS = {"CMD", "CMD-SHELL", "NONE"}
_ACTIONS_WITHOUT_TARGET = {"rebuild", "restart"}
_SUFFIX = "invalid compose project"


def check_project(project: Project) -> None:
    """Raise BadKey at the first undefined reference, contradiction or dependency cycle.

    Also raises for a secret that is not external and has neither `file` nor `environment`.
    """
    for name in sorted(project.services):
        service = project.services[name]
        for key, problem in _list_errors(project, service):
            raise BadKey(
                ("jobs" if service.triggers else "services", name, *key.split(".")),
                problem,
                omit_path=True,
            )
    for name, secret in project.secrets.items():
        if not (secret.external or secret.file or secret.environment):
            problem = f'secret "{name}" must declare either `file` or `environment`: {_SUFFIX}'
            raise BadKey(("secrets", name), problem, omit_path=True)
    try:
        order_services(dict(sorted(project.services.items())))
    except DependencyCycle as error:
        raise BadKey(
            ("services", error.last, "depends_on"), error.message, omit_path=True
        ) from error


def _list_errors(project: Project, service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) for each validation error in the service.

    Checks its image or build, network mode, references (also those of `pre_start` hooks), job
    triggers, limits, replica count, health test, watch targets and mount targets.
    """
    name = service.name
    if service.build is None and not service.image and service.provider is None:
        text = f'service "{name}" has neither an image nor a build context specified'
        yield "image", f"{text}: {_SUFFIX}"
    yield from _list_build_errors(project, service)
    if service.network_mode and service.networks:
        text = f"service {name} declares mutually exclusive `network_mode` and `networks`"
        yield "network_mode", f"{text}: {_SUFFIX}"
    yield from _list_reference_errors(project, service)
    for hook in list_hook_containers(service):
        yield from (("pre_start", text) for _, text in _list_reference_errors(project, hook))
    yield from _list_job_errors(project, service)
    yield from _list_limit_errors(service)
    yield from _list_count_errors(service)
    test = service.healthcheck.test if service.healthcheck else ()
    if test and test[0] not in _HEALTH_TEST_KINDS:
        text = 'healthcheck.test must start either by "CMD", "CMD-SHELL" or "NONE"'
        yield "healthcheck.test", text
    for rule in service.develop.watch if service.develop else ():
        if not rule.target and rule.action not in _ACTIONS_WITHOUT_TARGET:
            text = f"services.{name}.develop.watch: target is required for non-rebuild actions"
            yield "develop.watch", f"{text}: {_SUFFIX}"
    yield from _list_mount_errors(service)


def _list_build_errors(project: Project, service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) for each error in the service's `build`.

    Checks for two Dockerfiles, additional contexts that name unknown or unbuildable services, a
    platform missing from `platforms`, and undefined secrets.
    """
    build = service.build
    if build is None:
        return
    subject = f'service "{service.name}"'
    if build.dockerfile_inline and build.dockerfile:
        text = f"{subject} declares mutualy exclusive dockerfile and dockerfile_inline: {_SUFFIX}"
        yield "build.dockerfile", text
    for context, source in build.additional_contexts.items():
        target = source.removeprefix("service:")
        target_service = project.services.get(target)
        if target != source and (target_service is None or target_service.build is None):
            kind = "unknown" if target_service is None else "non-buildable"
            text = f'{subject} declares {kind} service "{target}" as additional contexts {context}'
            yield "build.additional_contexts", text
    if build.platforms and service.platform and service.platform not in build.platforms:
        text = f'service.build.platforms MUST include service.platform "{service.platform}"'
        yield "build.platforms", f"{text}: {_SUFFIX}"
    for secret in build.secrets:
        if secret.source not in project.secrets:
            text = f"{subject} refers to undefined build secret {secret.source}: {_SUFFIX}"
            yield "build.secrets", text


def _list_reference_errors(project: Project, service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) for each undefined service, network, volume, config, model, secret.

    A disabled dependency is an error only if it is required.
    """
    name = service.name
    for other, dependency in service.depends_on.items():
        if other in project.services:
            continue
        if other not in project.disabled_services:
            text = f'service "{name}" depends on undefined service "{other}": {_SUFFIX}'
            yield "depends_on", text
        elif dependency.required:
            profiles = " ".join(project.disabled_services[other].profiles)
            text = f'service "{other}" is required by "{name}" but is disabled.'
            yield "depends_on", f"{text} Can be enabled by profiles [{profiles}]"
    shared = service.network_mode.removeprefix("service:")
    if shared != service.network_mode and shared not in project.services:
        yield "network_mode", f"service \"{shared}\" not found for network_mode 'service:{shared}'"
    volume_keys = [
        mount.source for mount in service.volumes if mount.type == "volume" and mount.source
    ]
    for kind, used, declared in (
        ("network", service.networks, project.networks),
        ("volume", volume_keys, project.volumes),
        ("config", [config.source for config in service.configs], project.configs),
        ("model", service.models, project.models),
        ("secret", [secret.source for secret in service.secrets], project.secrets),
    ):
        for key in used:
            if key not in declared:
                yield (
                    f"{kind}s",
                    f'service "{name}" refers to undefined {kind} {key}: {_SUFFIX}',
                )


def _list_job_errors(project: Project, service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) if a service depends on a job, or a job has both triggers or none."""
    triggers = service.triggers
    services = project.get_all_services()
    if triggers is None:
        for other in service.depends_on:
            if other in services and services[other].triggers:
                yield "depends_on", f'service "{service.name}" can\'t depend on job "{other}"'
    elif bool(triggers.manual) == bool(triggers.schedule):
        yield "triggers", f'job "{service.name}" needs either `manual: true` or a `schedule`'


def _list_limit_errors(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield the limits that have different values in the service's own key and in `deploy`."""
    if service.deploy is None:
        return
    limits = service.deploy.resources.limits
    reservations = service.deploy.resources.reservations
    for key, service_value, deploy_key, deploy_value in (
        ("cpus", service.cpus, "limits.cpus", limits and limits.cpus),
        ("mem_limit", service.mem_limit, "limits.memory", limits and limits.memory),
        (
            "mem_reservation",
            service.mem_reservation,
            "reservations.memory",
            reservations and reservations.memory,
        ),
        ("pids_limit", service.pids_limit, "limits.pids", limits and limits.pids),
    ):
        if service_value and deploy_value is not None and deploy_value != service_value:
            text = f"can't set distinct values on '{key}' and 'deploy.resources.{deploy_key}'"
            yield key, f"services.{service.name}: {text}: {_SUFFIX}"


def _list_count_errors(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) for each error in a service's `scale` and replica count.

    These are differing or negative counts, and a `container_name` with several replicas.
    """
    name = service.name
    replicas = service.deploy.replicas if service.deploy else None
    if service.scale is not None and replicas is not None and service.scale != replicas:
        text = "can't set distinct values on 'scale' and 'deploy.replicas'"
        yield "scale", f"services.{name}: {text}: {_SUFFIX}"
    for key, count in (("scale", service.scale), ("deploy.replicas", replicas)):
        if count is not None and count < 0:
            yield key, f"services.{name}.{key}: must be greater than or equal to 0"
    if service.replicas > 1 and service.container_name:
        key = "deploy.replicas" if service.scale is None else "scale"
        text = f"can't set container_name and {name} as container name must be unique"
        yield key, f"services.{key}: {text}: {_SUFFIX}"


def _list_mount_errors(service: ComposeService) -> Iterator[tuple[str, str]]:
    """Yield (key, message) for each mount whose target is already mounted."""
    seen: dict[str, str] = {}
    mounts = [
        ("tmpfs", position, entry.partition(":")[0]) for position, entry in enumerate(service.tmpfs)
    ]
    mounts += [
        ("volumes", position, mount.target) for position, mount in enumerate(service.volumes)
    ]
    for key, index, target in mounts:
        location = f"services.{service.name}.{key}[{index}]"
        if target in seen:
            yield f"{key}.{index}", f"{location}: target {target} already mounted as {seen[target]}"
        seen[target] = location


def check_container_names(project: Project) -> None:
    """Raise BadKey if two services have the same `container_name`."""
    seen: dict[str, str] = {}
    for name in sorted(project.services):
        container_name = project.services[name].container_name
        if container_name and container_name in seen:
            problem = (
                f'services.{name}: container name "{container_name}" is already in use by service '
                f"{seen[container_name]}"
            )
            raise BadKey(("services", name, "container_name"), problem, omit_path=True)
        seen[container_name] = name
