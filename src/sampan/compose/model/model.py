"""The canonical project: the loader's result, on which all other Compose code works.

    Project
      services            name -> Service, those whose profiles are on
      jobs                name -> Service with triggers, likewise
      disabled_services   name -> Service, the others of both
      networks volumes secrets configs models    key -> record; `name` is the real name

Records are immutable (`records.replace` makes changed copies), names are Compose's keys,
and field order is the order of Docker Compose's own records: it decides what `render` prints and
what `hashes` computes. Absent is None or empty as described in `attributes`.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from sampan.compose.model.attributes import (
    BlkioConfig,
    BuildSection,
    ComposeTriggers,
    CredentialSpec,
    DependsOn,
    Deploy,
    Develop,
    EnvFile,
    FileReference,
    Healthcheck,
    LifecycleHook,
    Logging,
    ModelRecord,
    NetworkAttachment,
    RequestedDevices,
    ScheduleTrigger,
    ServiceDevice,
    ServiceModel,
    ServicePort,
    ServiceProvider,
    ServiceUlimit,
    StartHook,
    VolumeMount,
)
from sampan.compose.model.scalars import Bytes, Duration, Float32
from sampan.lib.records import LightRecord
from sampan.lib.records import LightRecord as BaseRecord


class ComposeService(ModelRecord, frozen=True, kw_only=True):
    name: str
    profiles: tuple[str, ...] = ()
    annotations: Mapping[str, str] = {}
    attach: bool | None = None
    build: BuildSection | None = None
    develop: Develop | None = None
    blkio_config: BlkioConfig | None = None
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    cgroup_parent: str = ""
    cgroup: str = ""
    cpu_count: int = 0
    cpu_percent: Float32 = Float32(0)
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_rt_period: int = 0
    cpu_rt_runtime: int = 0
    cpus: Float32 = Float32(0)
    cpuset: str = ""
    cpu_shares: int = 0
    command: tuple[str, ...] | None = None  # None: the image's; (): cleared
    configs: tuple[FileReference, ...] = ()
    container_name: str = ""
    credential_spec: CredentialSpec | None = None
    depends_on: Mapping[str, DependsOn] = {}
    deploy: Deploy | None = None
    device_cgroup_rules: tuple[str, ...] = ()
    devices: tuple[ServiceDevice, ...] = ()
    dns: tuple[str, ...] = ()
    dns_opt: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    domainname: str = ""
    entrypoint: tuple[str, ...] | None = None  # None: the image's; (): cleared
    provider: ServiceProvider | None = None
    environment: Mapping[str, str | None] = {}  # env_file is already merged in
    env_file: tuple[EnvFile, ...] = ()
    expose: tuple[str, ...] = ()
    external_links: tuple[str, ...] = ()
    extra_hosts: Mapping[str, tuple[str, ...]] = {}
    group_add: tuple[str, ...] = ()
    gpus: tuple[RequestedDevices, ...] = ()
    hostname: str = ""
    healthcheck: Healthcheck | None = None
    image: str = ""
    init: bool | None = None
    ipc: str = ""
    isolation: str = ""
    labels: Mapping[str, str] = {}
    label_file: tuple[str, ...] = ()
    links: tuple[str, ...] = ()
    logging: Logging | None = None
    mem_limit: Bytes = Bytes(0)
    mem_reservation: Bytes = Bytes(0)
    memswap_limit: Bytes = Bytes(0)
    mem_swappiness: Bytes = Bytes(0)
    mac_address: str = ""
    models: Mapping[str, ServiceModel | None] = {}
    network_mode: str = ""
    networks: Mapping[str, NetworkAttachment | None] = {}
    oom_kill_disable: bool = False
    oom_score_adj: int = 0
    pid: str = ""
    pids_limit: int = 0
    platform: str = ""
    ports: tuple[ServicePort, ...] = ()
    privileged: bool = False
    pull_policy: str = ""
    pull_refresh_after: str = ""
    read_only: bool = False
    restart: str = ""
    runtime: str = ""
    scale: int | None = None
    secrets: tuple[FileReference, ...] = ()
    security_opt: tuple[str, ...] = ()
    shm_size: Bytes = Bytes(0)
    stdin_open: bool = False
    stop_grace_period: Duration | None = None
    stop_signal: str = ""
    storage_opt: Mapping[str, str] = {}
    sysctls: Mapping[str, str] = {}
    tmpfs: tuple[str, ...] = ()
    tty: bool = False
    ulimits: Mapping[str, ServiceUlimit] = {}
    umask: int | None = None
    use_api_socket: bool = False
    user: str = ""
    userns_mode: str = ""
    uts: str = ""
    volumes: tuple[VolumeMount, ...] = ()
    volumes_from: tuple[str, ...] = ()
    working_dir: str = ""
    pre_start: tuple[StartHook, ...] = ()
    post_start: tuple[LifecycleHook, ...] = ()
    pre_stop: tuple[LifecycleHook, ...] = ()
    triggers: ComposeTriggers | None = None  # only jobs have them

    @property
    def schedule(self) -> tuple[ScheduleTrigger, ...]:
        return self.triggers.schedule if self.triggers else ()

    @property
    def replicas(self) -> int:
        """Return the desired number of containers: `scale`, else `deploy.replicas`, else 1."""
        if self.scale is not None:
            return self.scale
        if self.deploy is not None and self.deploy.replicas is not None:
            return self.deploy.replicas
        return 1

    def list_networks_by_priority(self) -> list[str]:
        """Return the keys of the networks, highest priority first, equal ones by name."""

        def rank(key: str) -> tuple[int, str]:
            attachment = self.networks[key]
            return (-attachment.priority if attachment else 0, key)

        return sorted(self.networks, key=rank)


class IpamPool(ModelRecord, frozen=True, kw_only=True):
    subnet: str = ""
    gateway: str = ""
    ip_range: str = ""
    aux_addresses: Mapping[str, str] = {}


class Ipam(ModelRecord, frozen=True, kw_only=True):
    driver: str = ""
    config: tuple[IpamPool, ...] = ()
    options: Mapping[str, str] = {}


class ComposeNetwork(ModelRecord, frozen=True, kw_only=True):
    name: str = ""
    driver: str = ""
    driver_opts: Mapping[str, str] = {}
    ipam: Ipam = Ipam()
    external: bool = False
    internal: bool = False
    attachable: bool = False
    labels: Mapping[str, str] = {}
    enable_ipv4: bool | None = None
    enable_ipv6: bool | None = None


class ComposeVolume(ModelRecord, frozen=True, kw_only=True):
    name: str = ""
    driver: str = ""
    driver_opts: Mapping[str, str] = {}
    external: bool = False
    labels: Mapping[str, str] = {}


class FileObject(ModelRecord, frozen=True, kw_only=True):
    """A secret or config: from a file or an environment variable, inline, or external.

    For an environment variable, `content` is already filled in, and is never rendered.
    """

    name: str = ""
    file: str = ""
    environment: str = ""
    content: str = ""
    external: bool = False
    labels: Mapping[str, str] = {}
    driver: str = ""
    driver_opts: Mapping[str, str] = {}
    template_driver: str = ""


class Model(ModelRecord, frozen=True, kw_only=True):
    name: str = ""
    model: str = ""
    context_size: int = 0
    runtime_flags: tuple[str, ...] = ()


class UploadedPath(LightRecord, frozen=True, kw_only=True):
    """A client path that is uploaded as an image; `image` is its id after the upload."""

    digest: str
    image: str = ""


class Project(BaseRecord, frozen=True, kw_only=True):
    name: str
    working_dir: Path
    files: tuple[str, ...] = ()  # absolute (or `-`), in the order in which they were merged
    env_files: tuple[str, ...] = ()  # those given by option, as given; not the default `.env`
    source_files: Mapping[str, tuple[str, ...]] = {}  # by service: all files that define it
    environment: Mapping[str, str] = {}  # the variables used for interpolation
    services: Mapping[str, ComposeService] = {}
    jobs: Mapping[str, ComposeService] = {}
    networks: Mapping[str, ComposeNetwork] = {}
    volumes: Mapping[str, ComposeVolume] = {}
    secrets: Mapping[str, FileObject] = {}
    configs: Mapping[str, FileObject] = {}
    sent_paths: Mapping[str, UploadedPath] = {}  # by path; see plan/uploads.py
    sent_secrets: frozenset[str] = frozenset()  # keys of secrets whose files were read inline
    models: Mapping[str, Model] = {}
    extensions: Mapping[str, Any] = {}
    profiles: tuple[str, ...] = ()  # the active profiles
    disabled_services: Mapping[str, ComposeService] = {}
    warnings: tuple[str, ...] = ()  # to print, in order
    version: str = ""  # the file format version, which only stacks still use
    separator: str = "-"  # within names of containers and images; Compose 1 had "_"

    def get_all_services(self) -> dict[str, ComposeService]:
        """Return the services by name, including the disabled ones and the jobs."""
        return {**self.disabled_services, **self.jobs, **self.services}

    def list_enabled(self) -> list[ComposeService]:
        """Return the services and jobs whose profiles are active."""
        return [*self.services.values(), *self.jobs.values()]
