"""The paths and names of one daemon instance, derived from its configuration.

To let daemons share a host, names of interfaces, nftables tables and cgroups include a short hash
of the data root. The default instance uses the plain names.

If the data root holds Docker's data, Sampan uses its `sampan` subdirectory instead.

    <data-root>/  sampan.db  content/  snapshots/  containers/<id>/  volumes/  tmp/  sampan.lock
    <exec-root>/  tasks/<id>/  rootfs/<id>  netns/<id>  zygote.sock  exec.lock
                  netns-engine  keeper.sock  keeper.log      (rootless)
"""

import hashlib
from pathlib import Path

from msgspec import Struct

from sampan.daemon.configuration.config import DEFAULT_DATA_ROOT, DaemonConfig

DATABASE_NAME = "sampan.db"
HASH_DIGITS = 6  # an interface name has at most 15 bytes; 16 million instances are enough


class Instance(Struct, frozen=True):
    """One daemon's paths and kernel names. `bridge` is "" without a default bridge network."""

    data_root: Path
    exec_root: Path
    bridge: str
    table: str
    veth_prefix: str
    overlay_prefix: str
    cgroup_parent: str

    @property
    def database(self) -> Path:
        return self.data_root / DATABASE_NAME

    @property
    def containers(self) -> Path:
        return self.data_root / "containers"

    @property
    def volumes(self) -> Path:
        return self.data_root / "volumes"

    @property
    def temporary(self) -> Path:
        return self.data_root / "tmp"

    @property
    def lock(self) -> Path:
        """Return the path of the lock file in the data root."""
        return self.data_root / "sampan.lock"

    @property
    def exec_lock(self) -> Path:
        """Return the path of the lock file in the exec root."""
        return self.exec_root / "exec.lock"

    @property
    def engine_id_file(self) -> Path:
        """Return the path of the file that holds the engine's id."""
        return self.data_root / "engine-id"

    @property
    def engine_netns(self) -> Path:
        """Return the path of a rootless engine's network namespace."""
        return self.exec_root / "netns-engine"


def derive_instance(config: DaemonConfig) -> Instance:
    """Return the paths, and the names of bridge, firewall table and cgroup, for a configuration.

    An existing data root has its symlinks resolved.
    """
    data_root = config.data_root.absolute()
    if data_root.exists():
        data_root = data_root.resolve()
    if _is_docker_data_root(data_root):  # for example, when Docker's daemon.json is reused
        data_root /= "sampan"
    is_default = data_root == DEFAULT_DATA_ROOT
    tag = "" if is_default else hashlib.sha256(str(data_root).encode()).hexdigest()[:HASH_DIGITS]
    bridge = config.bridge or (f"sampan{tag}" if tag else "sampan0")
    return Instance(
        data_root=data_root,
        exec_root=config.exec_root.absolute(),
        bridge="" if bridge == "none" else bridge,
        table=f"sampan_{tag}" if tag else "sampan",
        veth_prefix=f"sv{tag}" if tag else "veth",
        overlay_prefix=f"o{tag}" if tag else "ov",
        cgroup_parent=f"/sampan-{tag}" if tag else "/sampan",
    )


def _is_docker_data_root(data_root: Path) -> bool:
    """Return whether the directory holds Docker's data and no Sampan data."""
    images = data_root / "image" / "overlay2"
    is_ours = (data_root / DATABASE_NAME).exists() or (images / "layerdb" / "mounts").is_symlink()
    return images.is_dir() and not is_ours
