"""Apply the flags of `service update` to a service's current spec.

Removals are applied first, so naming an item in both -rm and -add replaces it.
"""

from ipaddress import ip_address

from sampan.cli.command import Exit
from sampan.cli.runflags.addresses import is_address
from sampan.cli.serviceflags.references import resolve_files
from sampan.cli.serviceflags.shared import (
    apply_replica_flags,
    apply_shared_flags,
    ensure_object,
    merge_capabilities,
    update_port_labels,
)
from sampan.cli.serviceflags.values import parse_ports
from sampan.cli.type_hints import Any, Callable, Document
from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flags

# Flag name without -add or -rm -> field of the container spec.
_LIST_FIELDS = {"group": "Groups", "device": "Devices"}
_DNS_FIELDS = {"dns": "Nameservers", "dns-search": "Search", "dns-option": "Options"}


def update_spec(client: Client, spec: Document, flags: Flags) -> None:
    """Apply the flags of `service update` to a service's spec, in place.

    --force increments `ForceUpdate`. Looks up networks and added secrets and configs on the engine.
    Raises Exit for an unknown secret or config, a duplicate, or a flag that the service's mode does
    not allow.
    """
    apply_shared_flags(spec, flags)
    task = spec["TaskTemplate"]
    container = task["ContainerSpec"]
    apply_replica_flags(spec["Mode"], flags)
    if flags.is_set("image"):
        container["Image"] = flags.get_text("image")
    if flags.is_set("args"):
        container["Args"] = flags.get_list("args")
    if flags.get_bool("force"):
        task["ForceUpdate"] = task.get("ForceUpdate", 0) + 1
    _update_maps(spec, container, flags)
    _update_container(container, flags)
    _update_file_references(client, container, flags)
    _update_task(client, task, flags)
    _update_ports(spec, flags)


def _is_changed(flags: Flags, stem: str) -> bool:
    """Return whether `--STEM-add` or `--STEM-rm` was given."""
    return flags.is_set(f"{stem}-add") or flags.is_set(f"{stem}-rm")


def _update_maps(spec: Document, container: Document, flags: Flags) -> None:
    """Apply the `-add` and `-rm` flags of labels, container labels and sysctls."""
    for owner, key, stem in (
        (spec, "Labels", "label"),
        (container, "Labels", "container-label"),
        (container, "Sysctls", "sysctl"),
    ):
        if _is_changed(flags, stem):
            mapping = dict(owner.get(key) or {})
            for name in flags.get_list(f"{stem}-rm"):
                mapping.pop(name.partition("=")[0] if stem == "sysctl" else name, None)
            owner[key] = mapping | flags.get_map(f"{stem}-add")


def _update_container(container: Document, flags: Flags) -> None:
    """Apply `service update`'s flags that add and remove items to the container spec.

    Covers groups, devices, hosts, DNS, environment variables, mounts, ulimits and capabilities.
    Raises Exit if added mounts differ for one target.
    """
    for stem, key in _LIST_FIELDS.items():
        _update_list(container, key, flags, stem)
    if _is_changed(flags, "host"):
        _update_hosts(container, flags)
    if any(_is_changed(flags, stem) for stem in _DNS_FIELDS):
        settings = ensure_object(container, "DNSConfig")
        for stem, key in _DNS_FIELDS.items():
            _update_list(settings, key, flags, stem)
    _update_by_name(container, "Env", flags, "env", lambda pair: pair.partition("=")[0])
    _update_mounts(container, flags)
    _update_by_name(container, "Ulimits", flags, "ulimit", lambda limit: limit.get("Name"))
    if flags.is_set("cap-add") or flags.is_set("cap-drop"):
        added, dropped = merge_capabilities(
            flags.get_list("cap-add"), flags.get_list("cap-drop"), container
        )
        container["CapabilityAdd"] = added
        container["CapabilityDrop"] = dropped


def _update_mounts(container: Document, flags: Flags) -> None:
    """Apply `--mount-rm` and `--mount-add`. Raises Exit if added mounts differ for one target."""
    added: dict[object, Document] = {}
    for mount in flags.get_objects("mount-add"):
        assert isinstance(mount, dict)
        target = mount.get("Target")
        if added.setdefault(target, mount) != mount:
            raise Exit(1, f"duplicate mount target: {target}")
    _update_by_name(container, "Mounts", flags, "mount", lambda mount: mount.get("Target"))


def _update_hosts(container: Document, flags: Flags) -> None:
    """Apply `--host-rm` and `--host-add`, preserving order because a name's first address wins.

    Removing a bare name removes all its addresses. Duplicate lines are dropped.
    """
    removed = set(flags.get_list("host-rm"))
    lines = []
    for line in container.get("Hosts") or ():
        address, _, names = " ".join(line.split()).partition(" ")
        remaining = [name for name in names.split() if not removed & {name, f"{address} {name}"}]
        if remaining:
            lines.append(" ".join([address, *remaining]))
        elif not names:
            lines.append(line)
    container["Hosts"] = list(dict.fromkeys(lines + flags.get_list("host-add")))


def _update_list(owner: Document, key: str, flags: Flags, stem: str) -> None:
    """Apply `--STEM-add` and `--STEM-rm` to the list `owner[key]`, and sort it.

    An existing entry is not added again; DNS servers sort numerically. Does nothing without either
    flag.
    """
    if _is_changed(flags, stem):
        removed = flags.get_list(f"{stem}-rm")
        entries = [entry for entry in owner.get(key) or () if entry not in removed]
        entries += [entry for entry in flags.get_list(f"{stem}-add") if entry not in entries]
        owner[key] = sorted(entries, key=_make_address_key if stem == "dns" else None)


def _make_address_key(text: str) -> tuple[int, int, str]:
    """Return a key that sorts IP addresses by value: other text first, then IPv4, then IPv6."""
    if not is_address(text):
        return 0, 0, text
    address = ip_address(text)
    return address.version, int(address), text


def _update_by_name(
    owner: Document, key: str, flags: Flags, stem: str, name_of: Callable[[Any], object]
) -> None:
    """Apply `--STEM-add` and `--STEM-rm` to the list `owner[key]`; do nothing without either flag.

    An added item replaces the item with the same name at its position; other items are appended.
    """
    if _is_changed(flags, stem):
        removed = flags.get_list(f"{stem}-rm")
        remaining = [entry for entry in owner.get(key) or () if name_of(entry) not in removed]
        items = {name_of(entry): entry for entry in (*remaining, *flags.get_objects(f"{stem}-add"))}
        owner[key] = list(items.values())


def _update_file_references(client: Client, container: Document, flags: Flags) -> None:
    """Apply the `-add` and `-rm` flags of secrets and configs, resolving added names to IDs.

    An added reference replaces one with the same name and target. Raises Exit for an unknown added
    name or a target that is added twice.
    """
    for kind, key in (("secret", "Secrets"), ("config", "Configs")):
        added = flags.get_objects(f"{kind}-add")
        removed = flags.get_list(f"{kind}-rm")
        if not added and not removed:
            continue
        name_field = f"{kind.capitalize()}Name"
        remaining = [
            reference
            for reference in container.get(key) or ()
            if reference.get(name_field) not in removed
        ]
        resolved = resolve_files(
            client, kind, [reference for reference in added if isinstance(reference, dict)]
        )
        files = {
            (file.get(name_field), _get_target(file)): file for file in (*remaining, *resolved)
        }
        container[key] = list(files.values())


def _get_target(reference: Document) -> object:
    """Return the file name of a secret or config reference, or None if it has no file."""
    return (reference.get("File") or {}).get("Name")


def _update_task(client: Client, task: Document, flags: Flags) -> None:
    """Apply the constraint, preference, generic resource and network flags to a task.

    Raises Exit if a generic resource to remove does not exist, or an added network is already
    attached.
    """
    if _is_changed(flags, "constraint"):
        _update_list(ensure_object(task, "Placement"), "Constraints", flags, "constraint")
    if _is_changed(flags, "placement-pref"):
        placement = ensure_object(task, "Placement")
        removed = flags.get_objects("placement-pref-rm")
        remaining = [
            preference
            for preference in placement.get("Preferences") or ()
            if preference not in removed
        ]
        placement["Preferences"] = remaining + flags.get_objects("placement-pref-add")
    if _is_changed(flags, "generic-resource"):
        reserved = ensure_object(task, "Resources", "Reservations")
        kinds = {
            _get_resource_kind(resource) for resource in reserved.get("GenericResources") or ()
        }
        for kind in flags.get_list("generic-resource-rm"):
            if kind not in kinds:
                advice = ": specify the name without a value" if "=" in kind else ""
                raise Exit(1, f"could not find generic-resource `{kind}` to remove it{advice}")
        _update_by_name(reserved, "GenericResources", flags, "generic-resource", _get_resource_kind)
    if _is_changed(flags, "network"):
        _update_networks(client, task, flags)


def _get_resource_kind(resource: Document) -> object:
    """Return the kind of a discrete generic resource, or None for a named resource."""
    return (resource.get("DiscreteResourceSpec") or {}).get("Kind")


def _update_networks(client: Client, task: Document, flags: Flags) -> None:
    """Apply `--network-rm` and `--network-add`, resolving names to IDs through the engine.

    The result is sorted by ID. Raises Exit if an added network is already attached.
    """

    def resolve_id(name: str) -> str:
        return str(client.get(f"/networks/{quote(name)}")["Id"])

    removed = [resolve_id(name) for name in flags.get_list("network-rm")]
    networks = [
        network for network in task.get("Networks") or () if network.get("Target") not in removed
    ]
    attached_ids = {network.get("Target") for network in networks}
    for network in flags.get_objects("network-add"):
        assert isinstance(network, dict)
        target = resolve_id(network["Target"])
        if target in attached_ids:
            raise Exit(1, f"service is already attached to network {network['Target']}")
        attached_ids.add(target)
        networks.append({**network, "Target": target})
    task["Networks"] = sorted(networks, key=lambda network: str(network.get("Target")))


def _update_ports(spec: Document, flags: Flags) -> None:
    """Apply `--publish-add` and `--publish-rm` to the service's ports and port labels.

    Duplicates are merged, and the ports are sorted by published port. Does nothing without either
    flag.
    """
    added: list[Document] = []
    for ports in flags.get_objects("publish-add"):
        assert isinstance(ports, list)
        added += ports
    if not _is_changed(flags, "publish"):
        return
    endpoint = ensure_object(spec, "EndpointSpec")
    current = endpoint.get("Ports") or []
    removed = [
        port for text in flags.get_list("publish-rm") for port in _select_ports(current, text)
    ]
    update_port_labels(spec, added, [port for port in removed if port.get("PublishMode") != "host"])
    remaining = [port for port in current if port not in removed]
    key_fields = ("Protocol", "PublishedPort", "PublishMode", "TargetPort")
    ports_by_key = {
        tuple(port.get(key) for key in key_fields): port for port in [*remaining, *added]
    }
    endpoint["Ports"] = sorted(ports_by_key.values(), key=lambda port: port.get("PublishedPort", 0))


def _select_ports(ports: list[Document], text: str) -> list[Document]:
    """Return the ports that one `--publish-rm` names.

    Target, protocol and mode must match, as with Docker. If no port does, a plain `53` or `53/udp`
    also names ports whose protocol or mode isn't the default.
    """
    port_keys = {_make_port_key(port) for port in parse_ports(text)}
    if matching := [port for port in ports if _make_port_key(port) in port_keys]:
        return matching
    target, _, protocol = text.partition("/")
    return [
        port
        for port in ports
        if str(port.get("TargetPort")) == target and protocol in {"", port.get("Protocol")}
    ]


def _make_port_key(port: Document) -> tuple[object, str, str]:
    """Return (target port, protocol, publish mode), with the defaults "tcp" and "ingress"."""
    mode = port.get("PublishMode") or "ingress"
    return port.get("TargetPort"), port.get("Protocol") or "tcp", mode
