"""Converts a service's user, capabilities, profiles and namespaces to security contexts."""

from sampan.compose.convert.kubernetes_scope import Manifest
from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.model.model import ComposeService

HANDLED_KEYS = frozenset(
    (
        "user",
        "cap_add",
        "cap_drop",
        "privileged",
        "read_only",
        "security_opt",
        "group_add",
        "sysctls",
        "ipc",
        "pid",
        "userns_mode",
    )
)


def make_container_context(service: ComposeService, report: ConversionReport) -> Manifest:
    """Build the non-empty members of the `securityContext` of a service's container.

    Covers `security_opt`, the numeric user and group, capabilities without `CAP_`, `privileged` and
    `read_only`. Reports names and unsupported options as dropped.
    """
    security_context = _convert_options(service, report) | _convert_user(service, report)
    added = [capability.removeprefix("CAP_") for capability in service.cap_add]
    dropped = [capability.removeprefix("CAP_") for capability in service.cap_drop]
    capabilities = drop_empty({"add": added, "drop": dropped})
    return security_context | drop_empty(
        {
            "capabilities": capabilities,
            "privileged": service.privileged or None,
            "readOnlyRootFilesystem": service.read_only or None,
        }
    )


def _convert_user(service: ComposeService, report: ConversionReport) -> Manifest:
    """Convert a numeric user and group to `runAsUser` and `runAsGroup`; report names."""
    user, _, group = service.user.partition(":")
    security_context: Manifest = {}
    for key, text in (("runAsUser", user), ("runAsGroup", group)):
        if text.isdecimal():
            security_context[key] = int(text)
        elif text:
            report.add_dropped(
                service.name, "user", f"requires a numeric ID, not the name {text!r}"
            )
    return security_context


def _choose_fs_group(service: ComposeService) -> int | None:
    """Return the group through which a non-root user may write to new volumes, or None.

    It is the numeric group, or else the uid. None without a volume mount or a nonzero numeric user.
    """
    user, _, group = service.user.partition(":")
    if int(user if user.isdecimal() else 0) == 0 or not any(
        mount.type == "volume" for mount in service.volumes
    ):
        return None
    return int(group if group.isdecimal() else user)


def _convert_options(service: ComposeService, report: ConversionReport) -> Manifest:
    """Convert `security_opt` to members of a Kubernetes security context.

    Supports no-new-privileges (omitted if privileged), unconfined seccomp, AppArmor profiles and
    SELinux labels. Reports other options as dropped.
    """
    security_context: Manifest = {}
    for text in service.security_opt:
        name, _, value = text.replace("=", ":", 1).partition(":")
        match name, value:
            case "no-new-privileges", ("" | "true"):
                # The API rejects false for a privileged container.
                security_context |= (
                    {} if service.privileged else {"allowPrivilegeEscalation": False}
                )
            case "no-new-privileges", "false":
                pass
            case "seccomp", "unconfined":
                security_context["seccompProfile"] = {"type": "Unconfined"}
            case "apparmor", "unconfined":
                security_context["appArmorProfile"] = {"type": "Unconfined"}
            case "apparmor", _:
                security_context["appArmorProfile"] = {
                    "type": "Localhost",
                    "localhostProfile": value,
                }
            case "label", _ if value.partition(":")[0] in {"user", "role", "type", "level"}:
                part, _, label = value.partition(":")
                security_context.setdefault("seLinuxOptions", {})[part] = label
            case _:
                report.add_dropped(service.name, "security_opt", f"no equivalent of {text}")
    return security_context


def convert_pod_security(service: ComposeService, report: ConversionReport) -> Manifest:
    """Return the pod's `hostIPC`, `hostPID` and `securityContext`, where they apply.

    The context has `fsGroup`, numeric `supplementalGroups` and `sysctls`. Reports sysctls, group
    names, and unsupported IPC, PID and user namespaces.
    """
    groups = [int(group) for group in service.group_add if group.isdecimal()]
    for group in service.group_add:
        if not group.isdecimal():
            report.add_dropped(
                service.name, "group_add", f"requires a numeric ID, not the name {group!r}"
            )
    sysctls = [{"name": name, "value": text} for name, text in sorted(service.sysctls.items())]
    if sysctls:
        report.add_changed(
            service.name, "sysctls", "the kubelet must allow any sysctls that it considers unsafe"
        )
    security_context: Manifest = {}
    for key, field in (("ipc", "hostIPC"), ("pid", "hostPID")):
        value = getattr(service, key)
        if value == "host":
            security_context[field] = True
        elif value and not (key == "ipc" and value in {"private", "shareable"}):
            report.add_dropped(
                service.name, key, f"unsupported namespace {value}: pods don't share namespaces"
            )
    if service.userns_mode and service.userns_mode != "host":
        report.add_dropped(
            service.name, "userns_mode", f"unsupported user namespace {service.userns_mode}"
        )
    fs_group = _choose_fs_group(service)
    context = drop_empty({"fsGroup": fs_group, "supplementalGroups": groups, "sysctls": sysctls})
    return security_context | drop_empty({"securityContext": context})
