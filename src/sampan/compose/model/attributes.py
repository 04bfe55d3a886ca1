"""The records that a service consists of, in canonical (long-syntax, typed) form.

Field names are Compose's keys, in the order in which Docker Compose writes them, because `render`
and `hashes` depend on that order. An omitted field is None if zero or empty is a meaningful value,
and otherwise empty ("", 0, False, (), {}); see each default. `extensions` holds the record's `x-`
keys.
"""

from collections.abc import Mapping
from typing import Any

from sampan.compose.model.scalars import Bytes, Duration, FileMode, Float32
from sampan.lib.records import LightRecord as BaseRecord

Json = dict[str, Any]  # an Engine API request body


class ModelRecord(BaseRecord, frozen=True, kw_only=True):
    """The base of all records of the model."""

    extensions: Mapping[str, Any] = {}  # arbitrary YAML values


class ServiceUlimit(ModelRecord, frozen=True, kw_only=True):
    """A ulimit; `single` sets both limits and excludes the others."""

    single: int = 0
    soft: int = 0
    hard: int = 0

    def to_api(self, name: str) -> Json:
        """Return the limit in the API's form."""
        return {"Name": name, "Soft": self.single or self.soft, "Hard": self.single or self.hard}


class FileReference(ModelRecord, frozen=True, kw_only=True):
    """A secret or config that a service gets as a file; source is its key at the top level."""

    source: str = ""
    target: str = ""
    uid: str = ""
    gid: str = ""
    mode: FileMode | None = None


class SshKey(ModelRecord, frozen=True, kw_only=True):
    id: str = ""
    path: str = ""


class BuildSection(ModelRecord, frozen=True, kw_only=True):
    context: str = ""
    dockerfile: str = ""
    dockerfile_inline: str = ""
    entitlements: tuple[str, ...] = ()
    args: Mapping[str, str | None] = {}
    provenance: str = ""
    sbom: str = ""
    ssh: tuple[SshKey, ...] = ()
    labels: Mapping[str, str] = {}
    cache_from: tuple[str, ...] = ()
    cache_to: tuple[str, ...] = ()
    no_cache: bool = False
    no_cache_filter: tuple[str, ...] = ()
    additional_contexts: Mapping[str, str] = {}
    pull: bool = False
    extra_hosts: Mapping[str, tuple[str, ...]] = {}
    isolation: str = ""
    network: str = ""
    target: str = ""
    secrets: tuple[FileReference, ...] = ()
    shm_size: Bytes = Bytes(0)
    tags: tuple[str, ...] = ()
    ulimits: Mapping[str, ServiceUlimit] = {}
    platforms: tuple[str, ...] = ()
    privileged: bool = False


class LifecycleHook(ModelRecord, frozen=True, kw_only=True):
    """A command that runs in a container on a lifecycle event: post_start, pre_stop, watch exec."""

    command: tuple[str, ...] | None = None
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    environment: Mapping[str, str | None] = {}


class StartHook(ModelRecord, frozen=True, kw_only=True):
    """A hook before the start, which runs in a container of its own.

    `written` is the hook's raw mapping from the file, with all its keys, which may be any that
    describe a container.
    """

    command: tuple[str, ...] | None = None
    image: str = ""
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    environment: Mapping[str, str | None] = {}
    per_replica: bool = False
    written: Mapping[str, Any] = {}


class ScheduleTrigger(ModelRecord, frozen=True, kw_only=True):
    cron: str = ""
    timezone: str = ""
    concurrency: str = ""
    missed_fires: str = ""


class ComposeTriggers(ModelRecord, frozen=True, kw_only=True):
    """The triggers of a job; `manual: false` forbids `run`."""

    manual: bool | None = None
    schedule: tuple[ScheduleTrigger, ...] = ()


class WatchRule(ModelRecord, frozen=True, kw_only=True):
    path: str = ""
    action: str = ""
    target: str = ""
    exec: LifecycleHook = LifecycleHook()
    include: tuple[str, ...] = ()
    ignore: tuple[str, ...] = ()
    initial_sync: bool = False


class Develop(ModelRecord, frozen=True, kw_only=True):
    watch: tuple[WatchRule, ...] = ()


class BlkioWeight(ModelRecord, frozen=True, kw_only=True):
    path: str = ""
    weight: int = 0


class BlkioRate(ModelRecord, frozen=True, kw_only=True):
    path: str = ""
    rate: Bytes = Bytes(0)


class BlkioConfig(ModelRecord, frozen=True, kw_only=True):
    weight: int = 0
    weight_device: tuple[BlkioWeight, ...] = ()
    device_read_bps: tuple[BlkioRate, ...] = ()
    device_read_iops: tuple[BlkioRate, ...] = ()
    device_write_bps: tuple[BlkioRate, ...] = ()
    device_write_iops: tuple[BlkioRate, ...] = ()


class CredentialSpec(ModelRecord, frozen=True, kw_only=True):
    config: str = ""
    file: str = ""
    registry: str = ""


class DependsOn(ModelRecord, frozen=True, kw_only=True):
    """A dependency, on service_started, service_healthy or service_completed_successfully."""

    condition: str = ""
    restart: bool = False
    required: bool = True


class RequestedDevices(ModelRecord, frozen=True, kw_only=True):
    """A request for devices; `count` -1 means all."""

    capabilities: tuple[str, ...] = ()
    driver: str = ""
    count: int = 0
    device_ids: tuple[str, ...] = ()
    options: Mapping[str, str] = {}


class DiscreteAmount(ModelRecord, frozen=True, kw_only=True):
    kind: str = ""
    value: int = 0


class GenericAmount(ModelRecord, frozen=True, kw_only=True):
    discrete_resource_spec: DiscreteAmount | None = None


class ComposeResourceAmounts(ModelRecord, frozen=True, kw_only=True):
    cpus: Float32 = Float32(0)
    memory: Bytes = Bytes(0)
    pids: int = 0
    devices: tuple[RequestedDevices, ...] = ()
    generic_resources: tuple[GenericAmount, ...] = ()


class DeployResources(ModelRecord, frozen=True, kw_only=True):
    limits: ComposeResourceAmounts | None = None
    reservations: ComposeResourceAmounts | None = None


class UpdateConfig(ModelRecord, frozen=True, kw_only=True):
    parallelism: int | None = None
    delay: Duration = Duration(0)
    failure_action: str = ""
    monitor: Duration = Duration(0)
    max_failure_ratio: Float32 = Float32(0)
    order: str = ""


class RestartPolicy(ModelRecord, frozen=True, kw_only=True):
    condition: str = ""
    delay: Duration | None = None
    max_attempts: int | None = None
    window: Duration | None = None


class SpreadPreference(ModelRecord, frozen=True, kw_only=True):
    spread: str = ""


class DeployPlacement(ModelRecord, frozen=True, kw_only=True):
    constraints: tuple[str, ...] = ()
    preferences: tuple[SpreadPreference, ...] = ()
    max_replicas_per_node: int = 0


class Deploy(ModelRecord, frozen=True, kw_only=True):
    mode: str = ""
    replicas: int | None = None
    labels: Mapping[str, str] = {}
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    resources: DeployResources = DeployResources()
    restart_policy: RestartPolicy | None = None
    placement: DeployPlacement = DeployPlacement()
    endpoint_mode: str = ""


class ServiceDevice(ModelRecord, frozen=True, kw_only=True):
    source: str = ""
    target: str = ""
    permissions: str = ""


class ServiceProvider(ModelRecord, frozen=True, kw_only=True):
    type: str = ""
    options: Mapping[str, tuple[str, ...]] = {}


class EnvFile(ModelRecord, frozen=True, kw_only=True):
    path: str = ""
    required: bool = True
    format: str = ""


class Healthcheck(ModelRecord, frozen=True, kw_only=True):
    """A health check; `test` begins with CMD, CMD-SHELL or NONE, or is empty for the image's."""

    test: tuple[str, ...] = ()
    timeout: Duration | None = None
    interval: Duration | None = None
    retries: int | None = None
    start_period: Duration | None = None
    start_interval: Duration | None = None
    disable: bool = False


class Logging(ModelRecord, frozen=True, kw_only=True):
    driver: str = ""
    options: Mapping[str, str] = {}


class ServiceModel(ModelRecord, frozen=True, kw_only=True):
    endpoint_var: str = ""
    model_var: str = ""


class NetworkAttachment(ModelRecord, frozen=True, kw_only=True):
    aliases: tuple[str, ...] = ()
    driver_opts: Mapping[str, str] = {}
    gw_priority: int = 0
    interface_name: str = ""
    ipv4_address: str = ""
    ipv6_address: str = ""
    link_local_ips: tuple[str, ...] = ()
    mac_address: str = ""
    priority: int = 0
    use_service_name_alias: bool | None = None


class ServicePort(ModelRecord, frozen=True, kw_only=True):
    """A port; `published` is empty (any port), a port, or a range from which one is allocated."""

    name: str = ""
    mode: str = ""
    host_ip: str = ""
    target: int = 0
    published: str = ""
    protocol: str = ""
    app_protocol: str = ""


class BindOptions(ModelRecord, frozen=True, kw_only=True):
    selinux: str = ""
    propagation: str = ""
    create_host_path: bool = False
    recursive: str = ""


class VolumeOptions(ModelRecord, frozen=True, kw_only=True):
    labels: Mapping[str, str] = {}
    nocopy: bool = False
    subpath: str = ""


class TmpfsSettings(ModelRecord, frozen=True, kw_only=True):
    size: Bytes = Bytes(0)
    mode: int = 0


class ImageOptions(ModelRecord, frozen=True, kw_only=True):
    subpath: str = ""


class VolumeMount(ModelRecord, frozen=True, kw_only=True):
    """A mount of type volume, bind, tmpfs, image, npipe or cluster.

    The source of a named volume is its key at the top level, that of a bind an absolute path. A
    volume without source is anonymous.
    """

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind: BindOptions | None = None
    volume: VolumeOptions | None = None
    tmpfs: TmpfsSettings | None = None
    image: ImageOptions | None = None
