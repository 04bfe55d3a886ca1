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
    swappiness = flags.number("memory-swappiness")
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
        value = flags.text(name)
        is_container_mode = (
            name == "pid" and value.partition(":")[0] == "container" and ":" in value
        )
        if value not in allowed and not is_container_mode:
            raise InvalidArgument(f"--{name}: invalid {label} mode")
    if flags.text("mac-address"):
        try:
            parse_mac_address(flags.text("mac-address").strip())
        except ValueError as error:
            raise InvalidArgument(str(error)) from error


def _make_log_config(flags: Flags) -> Document:
    driver = flags.text("log-driver")
    options = flags.mapping("log-opt")
    if driver == "none" and options:
        raise InvalidArgument(f"invalid logging opts for driver {driver}")
    return {"Type": driver, "Config": options}


def _drop_empty(**fields: object) -> Document:
    return {name: value for name, value in fields.items() if value}


def _choose_streams(flags: Flags) -> tuple[bool, bool, bool]:
    """Return whether stdin, stdout and stderr are attached; -i adds stdin to the default."""
    if flags.on("detach"):
        return False, False, False
    streams = flags.items("attach")
    if not streams:
        return flags.on("interactive"), True, True
    stdin = "stdin" in streams or flags.on("interactive")
    return stdin, "stdout" in streams, "stderr" in streams


def _list_labels(flags: Flags) -> list[str]:
    """Return the `--label` values, and the label that `--health-on-failure` sets."""
    labels = flags.items("label")
    if action := flags.text("health-on-failure"):
        from sampan.lib.labels import HEALTH_ON_FAILURE

        labels = [*labels, f"{HEALTH_ON_FAILURE}={action}"]
    return labels


def _make_config(flags: Flags, image: str, command: list[str], env: list[str]) -> Document:
    """Build the container's `Config` part of a create request from the flags."""
    stdin, stdout, stderr = _choose_streams(flags)
    exposed, _ = read_ports(flags.items("publish"), flags.items("expose"))
    _, anonymous = split_volumes(flags.items("volume"))
    open_stdin = flags.on("interactive")
    config: Document = {
        "Hostname": flags.text("hostname"),
        "Domainname": flags.text("domainname"),
        "User": flags.text("user"),
        "AttachStdin": stdin,
        "AttachStdout": stdout,
        "AttachStderr": stderr,
        "Tty": flags.on("tty"),
        "OpenStdin": open_stdin,
        "StdinOnce": open_stdin and stdin,
        "Env": env or None,
        "Cmd": command or None,
        "Image": image,
        "Volumes": anonymous,
        "WorkingDir": flags.text("workdir"),
        "Entrypoint": [flags.text("entrypoint")] if flags.given("entrypoint") else None,
        "OnBuild": None,
        "Labels": read_labels(flags.items("label-file"), _list_labels(flags)),
    }
    config |= _drop_empty(
        ExposedPorts=exposed,
        Healthcheck=read_healthcheck(flags),
        StopSignal=flags.text("stop-signal"),
    )
    if flags.given("stop-timeout"):
        config["StopTimeout"] = flags.number("stop-timeout")
    return config


def normalise_capability(name: str) -> str:
    """Turn NET_ADMIN or cap_net_admin into CAP_NET_ADMIN; ALL is unchanged."""
    upper = name.strip().upper()
    return upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"


def _normalise_capabilities(names: list[str]) -> list[str] | None:
    return sorted({normalise_capability(name) for name in names}) or None


def _make_host_config(flags: Flags, networks: list[RequestedNetwork]) -> Document:
    _, bindings = read_ports(flags.items("publish"), flags.items("expose"))
    binds, _ = split_volumes(flags.items("volume"))
    security, unmasked = read_security_options(flags.items("security-opt"))
    host_config: Document = {
        "Binds": binds or None,
        "ContainerIDFile": flags.text("cidfile"),
        "LogConfig": _make_log_config(flags),
        "NetworkMode": networks[0].name,
        "PortBindings": bindings,
        "RestartPolicy": parse_restart_policy(flags.text("restart")),
        "AutoRemove": flags.on("rm"),
        "VolumeDriver": flags.text("volume-driver"),
        "VolumesFrom": flags.items("volumes-from") or None,
        "ConsoleSize": [0, 0],
        "CapAdd": _normalise_capabilities(flags.items("cap-add")),
        "CapDrop": _normalise_capabilities(flags.items("cap-drop")),
        "CgroupnsMode": flags.text("cgroupns"),
        "Dns": flags.items("dns"),
        "DnsOptions": flags.items("dns-option"),
        "DnsSearch": flags.items("dns-search"),
        "ExtraHosts": flags.items("add-host") or None,
        "GroupAdd": flags.items("group-add") or None,
        "IpcMode": flags.text("ipc"),
        "Cgroup": "",
        "Links": flags.items("link") or None,
        "OomScoreAdj": flags.number("oom-score-adj"),
        "PidMode": flags.text("pid"),
        "Privileged": flags.on("privileged"),
        "PublishAllPorts": flags.on("publish-all"),
        "ReadonlyRootfs": flags.on("read-only"),
        "SecurityOpt": security or None,
        "UTSMode": flags.text("uts"),
        "UsernsMode": flags.text("userns"),
        "ShmSize": flags.number("shm-size"),
        "Isolation": flags.text("isolation"),
        "MaskedPaths": [] if unmasked else None,
        "ReadonlyPaths": [] if unmasked else None,
    }
    host_config |= _drop_empty(
        StorageOpt=parse_storage_options(flags.items("storage-opt")),
        Tmpfs=parse_tmpfs(flags.items("tmpfs")),
        Annotations=flags.mapping("annotation"),
        Sysctls=flags.mapping("sysctl"),
        Runtime=flags.text("runtime"),
        Mounts=flags.objects("mount"),
    )
    host_config |= _make_resources(flags)
    if flags.given("umask"):
        host_config["Umask"] = flags.number("umask")
    if flags.given("init"):
        host_config["Init"] = flags.on("init")
    return host_config


def list_ulimits(flags: Flags) -> list[Document]:
    """Return the `--ulimit` values; for a repeated name, the last value is used."""
    limits = [limit for limit in flags.objects("ulimit") if isinstance(limit, dict)]
    return list({limit["Name"]: limit for limit in limits}.values())


def _make_resources(flags: Flags) -> Document:
    """Build the host config's resource limits and devices from the flags."""
    mappings, requests = split_devices(flags.items("device"))
    device_requests = [*flags.objects("gpus"), *requests]
    return {
        "CpuShares": flags.number("cpu-shares"),
        "Memory": flags.number("memory"),
        "NanoCpus": flags.number("cpus"),
        "CgroupParent": flags.text("cgroup-parent"),
        "BlkioWeight": flags.number("blkio-weight"),
        "BlkioWeightDevice": flags.objects("blkio-weight-device"),
        "BlkioDeviceReadBps": flags.objects("device-read-bps"),
        "BlkioDeviceWriteBps": flags.objects("device-write-bps"),
        "BlkioDeviceReadIOps": flags.objects("device-read-iops"),
        "BlkioDeviceWriteIOps": flags.objects("device-write-iops"),
        "CpuPeriod": flags.number("cpu-period"),
        "CpuQuota": flags.number("cpu-quota"),
        "CpuRealtimePeriod": flags.number("cpu-rt-period"),
        "CpuRealtimeRuntime": flags.number("cpu-rt-runtime"),
        "CpusetCpus": flags.text("cpuset-cpus"),
        "CpusetMems": flags.text("cpuset-mems"),
        "Devices": mappings,
        "DeviceCgroupRules": flags.items("device-cgroup-rule") or None,
        "DeviceRequests": device_requests or None,
        "MemoryReservation": flags.number("memory-reservation"),
        "MemorySwap": flags.number("memory-swap"),
        "MemorySwappiness": flags.number("memory-swappiness"),
        "OomKillDisable": flags.on("oom-kill-disable"),
        "PidsLimit": flags.number("pids-limit"),
        "Ulimits": list_ulimits(flags),
        "CpuCount": flags.number("cpu-count"),
        "CpuPercent": flags.number("cpu-percent"),
        "IOMaximumIOps": flags.number("io-maxiops"),
        "IOMaximumBandwidth": flags.number("io-maxbandwidth"),
    }


def make_body(flags: Flags, args: list[str], proxies: dict[str, str]) -> Document:
    """Return the create request for the image and command in `args`.

    `proxies` are defaults for environment variables. Reads env files, label files and seccomp
    profiles. Raises InvalidArgument for invalid or conflicting values.
    """
    _check_flags(flags)
    image, *command = args
    env = read_environment(flags.items("env-file"), flags.items("env"))
    env_names = {item.partition("=")[0] for item in env}
    env += [f"{name}={value}" for name, value in sorted(proxies.items()) if name not in env_names]
    networks = list_networks(flags)
    body = _make_config(flags, image, command, env)
    host_config = _make_host_config(flags, networks)
    if flags.on("rm") and flags.text("restart").partition(":")[0] not in {"", "no"}:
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
