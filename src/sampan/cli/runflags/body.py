"""The body of `POST /containers/create`, with the same fields as the docker CLI sends."""

from __future__ import annotations

from sampan.cli.runflags.checks import parse_restart_policy
from sampan.cli.runflags.devices import parse_storage_options, read_security_options, split_devices
from sampan.cli.runflags.health import read_healthcheck
from sampan.cli.runflags.keyvalues import read_environment, read_labels
from sampan.cli.runflags.mounts import parse_tmpfs, split_volumes
from sampan.cli.runflags.networks import RequestedNetwork, list_networks, parse_mac_address
from sampan.cli.runflags.ports import read_ports
from sampan.errors import InvalidArgument

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.lib.text.flags import Flags

    Document = dict[str, object]

MAX_SWAPPINESS = 100


def _check_flags(flags: Flags) -> None:
    """Raise InvalidArgument for an invalid memory swappiness, namespace mode or MAC address."""
    swappiness = flags.get_int("memory-swappiness")
    if not -1 <= swappiness <= MAX_SWAPPINESS:
        raise InvalidArgument(
            f"invalid value: {swappiness}. Valid memory swappiness range is 0-100"
        )
    for name, label, allowed in (
        ("pid", "PID", ("", "host")),
        ("uts", "UTS", ("", "host")),
        ("userns", "USER", ("", "host")),
        ("cgroupns", "CGROUP", ("", "host", "private")),
    ):
        value = flags.get_text(name)
        is_container_mode = (
            name == "pid" and value.partition(":")[0] == "container" and ":" in value
        )
        if value not in allowed and not is_container_mode:
            raise InvalidArgument(f"--{name}: invalid {label} mode")
    if flags.get_text("mac-address"):
        try:
            parse_mac_address(flags.get_text("mac-address").strip())
        except ValueError as error:
            raise InvalidArgument(str(error)) from error


def _make_log_config(flags: Flags) -> Document:
    """Return the LogConfig. Raises InvalidArgument for options with the driver `none`."""
    driver = flags.get_text("log-driver")
    options = flags.get_map("log-opt")
    if driver == "none" and options:
        raise InvalidArgument(f"invalid logging opts for driver {driver}")
    return {"Type": driver, "Config": options}


def _drop_empty(**fields: object) -> Document:
    return {name: value for name, value in fields.items() if value}


def _choose_streams(flags: Flags) -> tuple[bool, bool, bool]:
    """Return whether stdin, stdout and stderr are attached; -i adds stdin to the default.

    --detach attaches nothing. The default is stdout and stderr; --attach replaces it.
    """
    if flags.get_bool("detach"):
        return False, False, False
    streams = flags.get_list("attach")
    if not streams:
        return flags.get_bool("interactive"), True, True
    stdin = "stdin" in streams or flags.get_bool("interactive")
    return stdin, "stdout" in streams, "stderr" in streams


def _list_labels(flags: Flags) -> list[str]:
    """Return the `--label` values, and the label that `--health-on-failure` sets."""
    labels = flags.get_list("label")
    if action := flags.get_text("health-on-failure"):
        from sampan.wire.extensions.labels import HEALTH_ON_FAILURE

        labels = [*labels, f"{HEALTH_ON_FAILURE}={action}"]
    return labels


def _make_config(flags: Flags, image: str, command: list[str], env: list[str]) -> Document:
    """Build the container's `Config` part of a create request from the flags.

    `ExposedPorts`, `Healthcheck`, `StopSignal` and `StopTimeout` are included only if set. Reads
    the label files. Raises InvalidArgument for invalid values.
    """
    stdin, stdout, stderr = _choose_streams(flags)
    exposed, _ = read_ports(flags.get_list("publish"), flags.get_list("expose"))
    _, anonymous = split_volumes(flags.get_list("volume"))
    open_stdin = flags.get_bool("interactive")
    config: Document = {
        "Hostname": flags.get_text("hostname"),
        "Domainname": flags.get_text("domainname"),
        "User": flags.get_text("user"),
        "AttachStdin": stdin,
        "AttachStdout": stdout,
        "AttachStderr": stderr,
        "Tty": flags.get_bool("tty"),
        "OpenStdin": open_stdin,
        "StdinOnce": open_stdin and stdin,
        "Env": env or None,
        "Cmd": command or None,
        "Image": image,
        "Volumes": anonymous,
        "WorkingDir": flags.get_text("workdir"),
        "Entrypoint": [flags.get_text("entrypoint")] if flags.is_set("entrypoint") else None,
        "OnBuild": None,
        "Labels": read_labels(flags.get_list("label-file"), _list_labels(flags)),
    }
    config |= _drop_empty(
        ExposedPorts=exposed,
        Healthcheck=read_healthcheck(flags),
        StopSignal=flags.get_text("stop-signal"),
    )
    if flags.is_set("stop-timeout"):
        config["StopTimeout"] = flags.get_int("stop-timeout")
    return config


def normalise_capability(name: str) -> str:
    """Turn NET_ADMIN or cap_net_admin into CAP_NET_ADMIN; ALL is unchanged."""
    upper = name.strip().upper()
    return upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"


def _normalise_capabilities(names: list[str]) -> list[str] | None:
    """Return the normalised names, sorted and without duplicates; None if there are none."""
    return sorted({normalise_capability(name) for name in names}) or None


def _make_host_config(flags: Flags, networks: list[RequestedNetwork]) -> Document:
    """Build the `HostConfig` of a create request; the first network is its `NetworkMode`.

    `Umask` and `Init` are included only if their flags are given. Raises InvalidArgument for
    invalid values.
    """
    _, bindings = read_ports(flags.get_list("publish"), flags.get_list("expose"))
    binds, _ = split_volumes(flags.get_list("volume"))
    security, unmasked = read_security_options(flags.get_list("security-opt"))
    host_config: Document = {
        "Binds": binds or None,
        "ContainerIDFile": flags.get_text("cidfile"),
        "LogConfig": _make_log_config(flags),
        "NetworkMode": networks[0].name,
        "PortBindings": bindings,
        "RestartPolicy": parse_restart_policy(flags.get_text("restart")),
        "AutoRemove": flags.get_bool("rm"),
        "VolumeDriver": flags.get_text("volume-driver"),
        "VolumesFrom": flags.get_list("volumes-from") or None,
        "ConsoleSize": [0, 0],
        "CapAdd": _normalise_capabilities(flags.get_list("cap-add")),
        "CapDrop": _normalise_capabilities(flags.get_list("cap-drop")),
        "CgroupnsMode": flags.get_text("cgroupns"),
        "Dns": flags.get_list("dns"),
        "DnsOptions": flags.get_list("dns-option"),
        "DnsSearch": flags.get_list("dns-search"),
        "ExtraHosts": flags.get_list("add-host") or None,
        "GroupAdd": flags.get_list("group-add") or None,
        "IpcMode": flags.get_text("ipc"),
        "Cgroup": "",
        "Links": flags.get_list("link") or None,
        "OomScoreAdj": flags.get_int("oom-score-adj"),
        "PidMode": flags.get_text("pid"),
        "Privileged": flags.get_bool("privileged"),
        "PublishAllPorts": flags.get_bool("publish-all"),
        "ReadonlyRootfs": flags.get_bool("read-only"),
        "SecurityOpt": security or None,
        "UTSMode": flags.get_text("uts"),
        "UsernsMode": flags.get_text("userns"),
        "ShmSize": flags.get_int("shm-size"),
        "Isolation": flags.get_text("isolation"),
        "MaskedPaths": [] if unmasked else None,
        "ReadonlyPaths": [] if unmasked else None,
    }
    host_config |= _drop_empty(
        StorageOpt=parse_storage_options(flags.get_list("storage-opt")),
        Tmpfs=parse_tmpfs(flags.get_list("tmpfs")),
        Annotations=flags.get_map("annotation"),
        Sysctls=flags.get_map("sysctl"),
        Runtime=flags.get_text("runtime"),
        Mounts=flags.get_objects("mount"),
    )
    host_config |= _make_resources(flags)
    if flags.is_set("umask"):
        host_config["Umask"] = flags.get_int("umask")
    if flags.is_set("init"):
        host_config["Init"] = flags.get_bool("init")
    return host_config


def list_ulimits(flags: Flags) -> list[Document]:
    """Return the `--ulimit` values; for a repeated name, the last value is used."""
    limits = [limit for limit in flags.get_objects("ulimit") if isinstance(limit, dict)]
    return list({limit["Name"]: limit for limit in limits}.values())


def _make_resources(flags: Flags) -> Document:
    """Build the host config's resource limits and devices from the flags.

    GPU requests come before CDI requests. Raises InvalidArgument for a malformed --device.
    """
    mappings, requests = split_devices(flags.get_list("device"))
    device_requests = [*flags.get_objects("gpus"), *requests]
    return {
        "CpuShares": flags.get_int("cpu-shares"),
        "Memory": flags.get_int("memory"),
        "NanoCpus": flags.get_int("cpus"),
        "CgroupParent": flags.get_text("cgroup-parent"),
        "BlkioWeight": flags.get_int("blkio-weight"),
        "BlkioWeightDevice": flags.get_objects("blkio-weight-device"),
        "BlkioDeviceReadBps": flags.get_objects("device-read-bps"),
        "BlkioDeviceWriteBps": flags.get_objects("device-write-bps"),
        "BlkioDeviceReadIOps": flags.get_objects("device-read-iops"),
        "BlkioDeviceWriteIOps": flags.get_objects("device-write-iops"),
        "CpuPeriod": flags.get_int("cpu-period"),
        "CpuQuota": flags.get_int("cpu-quota"),
        "CpuRealtimePeriod": flags.get_int("cpu-rt-period"),
        "CpuRealtimeRuntime": flags.get_int("cpu-rt-runtime"),
        "CpusetCpus": flags.get_text("cpuset-cpus"),
        "CpusetMems": flags.get_text("cpuset-mems"),
        "Devices": mappings,
        "DeviceCgroupRules": flags.get_list("device-cgroup-rule") or None,
        "DeviceRequests": device_requests or None,
        "MemoryReservation": flags.get_int("memory-reservation"),
        "MemorySwap": flags.get_int("memory-swap"),
        "MemorySwappiness": flags.get_int("memory-swappiness"),
        "OomKillDisable": flags.get_bool("oom-kill-disable"),
        "PidsLimit": flags.get_int("pids-limit"),
        "Ulimits": list_ulimits(flags),
        "CpuCount": flags.get_int("cpu-count"),
        "CpuPercent": flags.get_int("cpu-percent"),
        "IOMaximumIOps": flags.get_int("io-maxiops"),
        "IOMaximumBandwidth": flags.get_int("io-maxbandwidth"),
    }


def make_body(flags: Flags, args: list[str], proxies: dict[str, str]) -> Document:
    """Return the create request for the image and command in `args`.

    `proxies` are defaults for environment variables. Reads env files, label files and seccomp
    profiles. Raises InvalidArgument for invalid or conflicting values.
    """
    _check_flags(flags)
    image, *command = args
    env = read_environment(flags.get_list("env-file"), flags.get_list("env"))
    env_names = {item.partition("=")[0] for item in env}
    env += [f"{name}={value}" for name, value in sorted(proxies.items()) if name not in env_names]
    networks = list_networks(flags)
    body = _make_config(flags, image, command, env)
    host_config = _make_host_config(flags, networks)
    if flags.get_bool("rm") and flags.get_text("restart").partition(":")[0] not in {"", "no"}:
        raise InvalidArgument("conflicting options: cannot specify both --restart and --rm")
    body["HostConfig"] = host_config
    body["NetworkingConfig"] = {
        "EndpointsConfig": {
            network.name: network.make_endpoint_config()
            for network in networks
            if network.has_endpoint
        }
    }
    return body
