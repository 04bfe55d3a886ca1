"""Translate a plan into the target that the engine stores (wire/projects/deploys.py).

A target contains everything that the steps need, including hooks, secrets and configs, so that the
engine never waits for the client.
"""

from __future__ import annotations

from binascii import b2a_base64
from collections.abc import Mapping, Sequence

from sampan.compose.api import Json
from sampan.compose.apply.apply import PlanExecutor
from sampan.compose.apply.hooks import translate_hook
from sampan.compose.apply.injection import encode_content, list_injected, pack_injected
from sampan.compose.apply.mounts import make_uploads_label
from sampan.compose.apply.references import drop_access_modes, resolve_references
from sampan.compose.apply.resources import make_network_body, make_volume_body
from sampan.compose.apply.translate import choose_platform, get_service_image_name
from sampan.compose.model.hashes import hash_bytes, render_hashed_service
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import read_snapshot_setting
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
from sampan.compose.plan.ordering import is_awaited, list_references, order_services

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        ContainerTemplateJson,
        DeployTargetJson,
        FileArchiveJson,
        ServiceHooksJson,
        TargetContainerJson,
        TargetServiceJson,
    )

CREATING_ACTIONS = frozenset({ActionKind.CREATE, ActionKind.RECREATE, ActionKind.REPLACE})
# A container may have several actions. The first of these kinds describes it.
_TARGET_ACTIONS = {
    ActionKind.CREATE: "create",
    ActionKind.RECREATE: "recreate",
    ActionKind.REPLACE: "replace",
    ActionKind.RESTART: "restart",
    ActionKind.STOP: "suspend",
    ActionKind.SUSPEND: "suspend",
    ActionKind.START: "start",
    ActionKind.KEEP: "keep",
}


def encode_bytes(content: bytes) -> str:
    """Encode the bytes as base64, for JSON."""
    return b2a_base64(content, newline=False).decode()


def translate_hooks(service: ComposeService) -> ServiceHooksJson:
    """Return the service's `PostStart` and `PreStop` hooks as exec requests."""
    return {
        "PostStart": list(map(translate_hook, service.post_start)),
        "PreStop": list(map(translate_hook, service.pre_stop)),
    }


def translate_files(project: Project, service: ComposeService) -> list[FileArchiveJson]:
    """Return the archives of a service's copied secrets and configs. Raises as `pack_injected`."""
    return [
        {"Content": encode_bytes(archive), "AsUser": as_user}
        for archive, as_user in pack_injected(project, service)
    ]


class TargetBuilder:
    """Builder of a deploy target. `names` lists each service's containers after the deploy."""

    def __init__(self, executor: PlanExecutor, plan: ProjectPlan) -> None:
        self._executor = executor
        self._project = executor.project
        self._plan = plan
        actions = [action for action in plan.actions if action.subject is Subject.CONTAINER]
        self._actions: dict[str, dict[str, PlanAction]] = {}  # by service and container name
        for kind in _TARGET_ACTIONS:
            for action in actions:
                if action.kind is kind:
                    self._actions.setdefault(action.key, {}).setdefault(action.name, action)
        self.names = executor.containers.map_names()
        self.names |= {
            name: [action.name for action in self._list_actions(name)] for name in self._actions
        }

    def _list_actions(self, service: str) -> list[PlanAction]:
        return sorted(self._actions.get(service, {}).values(), key=lambda action: action.number)

    def build(self, checked_services: frozenset[str]) -> DeployTargetJson:
        """Return the DeployTarget.

        New containers of `checked_services` must become ready. Services are in dependency order,
        without jobs. If the client performs the steps, the target only says which containers
        change.
        """
        project = self._project
        options = self._executor.options
        services = [
            project.services[name]
            for name in order_services(project.services)
            if name not in project.jobs
        ]
        targets: list[TargetServiceJson] = [
            {**self._build_service(service), "IsChecked": service.name in checked_services}
            for service in services
        ]
        if self._plan.is_run_by_engine:
            targets += map(
                self._build_unselected, sorted(self._actions.keys() - project.services.keys())
            )
        return {
            "Services": targets,
            "Networks": [
                make_network_body(project, key, project.networks[key])
                for key in self._list_replaced(Subject.NETWORK)
            ],
            "Volumes": [
                make_volume_body(project, key, project.volumes[key])
                for key in self._list_replaced(Subject.VOLUME)
            ],
            "Removals": [
                action.container.id
                for action in self._plan.actions
                if action.kind is ActionKind.REMOVE and action.container
            ],
            "RenewVolumes": options.renew_volumes,
            "StopTimeout": options.stop_timeout_s,
            "WaitTimeout": options.wait_timeout_s,
            "Parallel": max(options.parallel, 0),
        }

    def _list_replaced(self, subject: Subject) -> list[str]:
        """Return the keys of the networks or volumes that the engine must replace."""
        actions = self._plan.actions if self._plan.is_run_by_engine else ()
        return [
            action.key
            for action in actions
            if action.subject is subject and action.kind is ActionKind.RECREATE
        ]

    def _build_unselected(self, name: str) -> TargetServiceJson:
        """Return the TargetService of an unselected service or orphan whose network is replaced."""
        target: TargetServiceJson = {
            "Name": name,
            "Containers": list(map(_describe_action, self._list_actions(name))),
        }
        if service := self._project.get_all_services().get(name):
            target["Hooks"] = translate_hooks(service)
            target["DependsOn"] = [
                {"Service": other, "Condition": dependency.condition, "Required": False}
                for other, dependency in service.depends_on.items()
            ]
        return target

    def _build_service(self, service: ComposeService) -> TargetServiceJson:
        """Return a TargetService; it has `pre_start` hooks only if the engine runs the plan.

        `Version` is "" unless the service gets a new container.
        """
        project = self._project
        actions = self._list_actions(service.name)
        has_new = any(action.kind in CREATING_ACTIONS for action in actions)
        target: TargetServiceJson = {
            "Name": service.name,
            "Containers": [self._build_container(service, action) for action in actions],
            "Version": self._hash_version(service) if has_new else "",
            "IsMigration": is_awaited(project, service.name),
            "WantsSnapshot": read_snapshot_setting(project, service.name) == "true",
        }
        target["DependsOn"] = [
            {"Service": name, "Condition": dependency.condition, "Required": dependency.required}
            for name, dependency in service.depends_on.items()
            if dependency.required or name in project.services
        ]
        target["Hooks"] = translate_hooks(service)
        if self._plan.is_run_by_engine:
            target["Hooks"]["PreStart"] = self._build_start_hooks(service, actions)
        return target

    def _find_image_id(self, service: ComposeService) -> str:
        """Return the ID of the service's observed image, or ""."""
        image = self._executor.observed.images.get(get_service_image_name(self._project, service))
        return image.id if image else ""

    def _hash_version(self, service: ComposeService) -> str:
        """Hash the service's configuration, image ID, uploaded files and copied file contents."""
        project = self._project
        texts = [
            render_hashed_service(service),
            self._find_image_id(service),
            make_uploads_label(project, service),
        ]
        contents = [encode_content(file) for _, file, *_ in list_injected(project, service)]
        return hash_bytes(b"\0".join([*map(str.encode, texts), *contents]))

    def _build_container(self, service: ComposeService, action: PlanAction) -> TargetContainerJson:
        """Return a TargetContainer; it has a `Template` only if the engine must create it.

        The template pins the image ID unless a platform is set, and has `HashText` if the service
        refers to other containers.
        """
        container = _describe_action(action)
        if action.kind not in CREATING_ACTIONS or not self._plan.is_run_by_engine:
            return container
        config = self._executor.make_create_request(service, action, action.container, self.names)
        template = self._build_template(service, config)
        if not template["Platform"]:  # else the engine chooses among the platforms of the tag
            template["ImageId"] = self._find_image_id(service)
        if list_references(service):
            template["HashText"] = _render_with_placeholders(service, self.names)
        return {**container, "Template": template}

    def _build_template(self, service: ComposeService, config: Json) -> ContainerTemplateJson:
        """Return a ContainerTemplate with the config, the platform and the copied files."""
        return {
            "Config": config,
            "Platform": choose_platform(self._project, service),
            "Archives": translate_files(self._project, service),
        }

    def _build_start_hooks(
        self, service: ComposeService, actions: Sequence[PlanAction]
    ) -> list[TargetContainerJson]:
        """Return the `pre_start` hooks, unless a replica keeps running and none is updated."""
        kinds = {action.kind for action in actions}
        keeps_running = ActionKind.REPLACE not in kinds and kinds & {
            ActionKind.KEEP,
            ActionKind.RESTART,
        }
        if not (service.pre_start and actions) or keeps_running:
            return []
        from sampan.compose.apply.start_hooks import list_start_hooks, make_hook_body

        hooks: list[TargetContainerJson] = []
        for name, hook in list_start_hooks(self._project, service):
            config = make_hook_body(self._project, name, hook, actions[0].name, self.names)
            hooks.append(
                {"Name": name, "Action": "create", "Template": self._build_template(hook, config)}
            )
        return hooks


def _describe_action(action: PlanAction) -> TargetContainerJson:
    return {
        "Name": action.name,
        "Action": _TARGET_ACTIONS[action.kind],
        "Id": action.container.id if action.container else "",
    }


def _render_with_placeholders(service: ComposeService, names: Mapping[str, Sequence[str]]) -> str:
    """Render the service's hashed text with `{id of NAME}` for each referenced container."""
    placeholders = {other: [f"{{id of {name}}}" for name in names[other]] for other in names}
    return render_hashed_service(drop_access_modes(resolve_references(service, placeholders)))
