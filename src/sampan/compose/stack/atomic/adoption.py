"""Check whether a stack can adopt the Compose project of the same name, with all of its data.

The manager's daemon performs the adoption (daemon/adoption), so that it outlasts the client.
"""

import re

from sampan.compose.api import EngineApi, Json
from sampan.compose.model.labels import CONFIG_FILES, PROJECT
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import read_container
from sampan.compose.stack.atomic.findings import StackFindings, describe_service
from sampan.compose.stack.atomic.state import ObservedStack
from sampan.compose.stack.atomic.volumes import (
    is_job,
    is_moving,
    list_named_volumes,
    list_replaced_paths,
    make_volume_name,
)
from sampan.wire.extensions.domain_routes import read_routes
from sampan.wire.extensions.labels import DOMAIN_CERTIFICATE, DOMAIN_CONFIG, read_labels

_ANONYMOUS_NAME = re.compile(r"[0-9a-f]{64}")


class AdoptionCheck:
    """After `run`, `renames` has the new name of each anonymous volume that is adopted."""

    def __init__(
        self, api: EngineApi, project: Project, state: ObservedStack, findings: StackFindings
    ) -> None:
        self._api = api
        self._project = project
        self._state = state
        self._findings = findings
        self.renames: dict[str, str] = {}

    def run(self, *, prune: bool) -> None:
        state = self._state
        name = self._project.name
        if state.is_adopting:
            for container in state.containers:
                self._check_container(container, prune=prune)
            for service in self._project.services.values():
                self._check_domain_files(service)
        elif any(read_container(container).is_alive for container in state.containers):
            self._findings.refuse(
                f"{name} runs both as a Compose project and as a stack",
                f"run `sampan compose -p {name} down` or `sampan stack rm {name}`",
            )
        elif not state.specs:
            self._warn_of_other_projects()

    def check_network(self, name: str) -> None:
        """Refuse a new network whose name is taken, unless the adoption frees the name."""
        network = self._api.find_network(name)
        if network is None:
            return
        owner = (network.get("Labels") or {}).get(PROJECT)
        if owner != self._project.name or not self._state.is_adopting:
            self._findings.refuse(
                f"network {name} exists, and doesn't belong to the stack",
                f"run `sampan network rm {name}`, or give the stack's network another name",
            )
            return
        adopted = {container["Id"] for container in self._state.containers}
        for container_id, endpoint in (network.get("Containers") or {}).items():
            if container_id not in adopted:
                self._findings.refuse(
                    f"network {name} must be replaced, but {endpoint['Name']} is connected to it",
                    f"sampan network disconnect {name} {endpoint['Name']}",
                )

    def _warn_of_other_projects(self) -> None:
        containers = self._api.list_containers([f"{CONFIG_FILES}={','.join(self._project.files)}"])
        for name in sorted({container["Labels"][PROJECT] for container in containers}):
            self._findings.warnings.append(
                f"this file also runs as the Compose project {name}, whose data is not adopted. "
                f"To adopt that project, name the stack {name}"
            )

    def _check_container(self, summary: Json, *, prune: bool) -> None:
        container = read_container(summary)
        if container.is_job_run:  # it is cancelled, as its database stops
            return
        service = self._project.services.get(container.service)
        if container.oneoff or (service and is_job(self._project, service)):
            if container.is_alive:
                problem = f"container {container.name} is still running, and would be interrupted"
                self._findings.refuse(problem, "deploy after it has exited")
        elif service:
            for mount in summary.get("Mounts") or ():
                if mount["Type"] == "bind":
                    self._check_bind(service, mount)
                elif _ANONYMOUS_NAME.fullmatch(mount.get("Name") or ""):
                    self._adopt_anonymous_volume(service, mount)
            for volume in filter(is_moving, list_named_volumes(self._project, service)):
                if volume.name in container.volumes:
                    self._findings.refuse(
                        f"volume {volume.name} can't be adopted as a moving volume",
                        "deploy without the option `move` first, and add it afterwards",
                    )
        elif container.is_alive and not prune:
            self._findings.refuse(
                f"container {container.name} would be removed: "
                f"the stack has no service {container.service}",
                "include the service with -c or COMPOSE_PROFILES, or add --prune",
            )

    def _check_bind(self, service: ComposeService, current: Json) -> None:
        """Refuse a data directory whose path differs, as a relative path does on a laptop."""
        for mount in service.volumes:
            is_same_mount = mount.type == "bind" and mount.target == current["Destination"]
            if is_same_mount and current["RW"] and mount.source != current["Source"]:
                self._findings.refuse(
                    f"{describe_service(service)}: the data at {mount.target} is in "
                    f"{current['Source']}, but the stack would mount {mount.source}",
                    f"write the absolute path {current['Source']}",
                )

    def _adopt_anonymous_volume(self, service: ComposeService, mount: Json) -> None:
        volume = mount["Name"]
        path = mount["Destination"]
        if any(named.name == volume for named in list_named_volumes(self._project, service)):
            return
        subject = f"{describe_service(service)}: the anonymous volume at {path}"
        new_name = make_volume_name(self._project.name, service.name, path)
        is_named = new_name in self._project.volumes
        if is_named and new_name not in self.renames.values():
            self.renames[volume] = new_name
            for node in self._state.list_holders(new_name):
                self._findings.refuse(
                    f"{subject} can't become {new_name}: "
                    f"{self._state.get_hostname(node)} has a volume with that name",
                    f"run `sampan volume rename {new_name} {new_name}.old` there",
                )
        elif path in list_replaced_paths(service) and not is_named:
            self._findings.warnings.append(
                f"{subject} is not adopted, because the file has another mount there. "
                f"Its data remains in the volume {volume}"
            )
        elif not self._is_empty(volume):
            self._findings.refuse(
                f"{subject} has data that the stack would not mount",
                f"mount a volume with `name: {volume}` there, or a tmpfs to do without the data",
            )

    def _is_empty(self, name: str) -> bool:
        volume = self._api.find_volume(name)
        report = self._api.describe_files([volume["Mountpoint"]], ()) if volume else None
        return bool(report and report["Absent"])

    def _check_domain_files(self, service: ComposeService) -> None:
        """Refuse a domain whose directives or certificate only this manager has."""
        labels = read_labels(
            {**service.labels, **(service.deploy.labels if service.deploy else {})}
        )
        domains = {route.name for route in read_routes(labels, ())}
        if not domains:
            return
        for row in self._api.client.get("/sampan/domains"):
            for path in row["Files"] if row["Name"] in domains else ():
                is_config = path.endswith(".caddy")
                label = DOMAIN_CONFIG if is_config else DOMAIN_CERTIFICATE
                section = "configs" if is_config else "secrets"
                if label not in labels:
                    self._findings.refuse(
                        f"domain {row['Name']} uses {path}, which the other nodes don't have",
                        f"declare the file under `{section}`, and name it in the label {label}",
                    )
