"""The description of this engine as a builder, for clients and frontends."""

from collections.abc import Callable

from msgspec import Struct

from sampan.oci.platform import host_platform
from sampan.wire.buildkit.common import BuildkitVersion, PlatformMessage, WorkerRecord
from sampan.wire.versions import BUILDKIT_VERSION

WORKER_ID = "sampan"
# Supported LLBBridge capabilities. If one is missing, a client falls back or reports an error.
FRONTEND_CAPABILITIES = (
    "solve.base",
    "solve.inlinereturn",
    "return",
    "returnmap",
    "proto.refarray",
    "importcaches",
    "frontend.inputs",
    "reference.output",
    "gateway.evaluate",
    "gateway.warnings",
    "gateway.exec",
    "gateway.exec.extrahosts",
    "gateway.exec.secretenv",
    "gateway.exec.signals",
    "gateway.exec.filesystem",
    "resolveimage",
    "resolveimage.resolvemode",
    "readfile",
    "readdir",
    "statfile",
    "frontend.caps",
)
# Supported LLB capabilities (builder/llb/lower.py). Clients avoid features that are not listed.
LLB_CAPABILITIES = (
    *("constraints", "platform", "meta.description", "meta.ignorecache", "gc.freespacefilter"),
    *("mergeop", "diffop", "passthroughop"),
    *("exporter.image.annotations", "exporter.image.attestations", "exporter.multiple"),
    *(
        "source.policy.session",
        "source.image",
        "source.image.resolvemode",
        "source.http",
        "source.http.checksum",
    ),
    *("source.http.perm", "source.git", "source.git.fullurl", "source.git.subdir"),
    *("source.git.keepgitdir", "source.git.checksum", "source.local", "source.local.followpaths"),
    *("source.local.includepatterns", "source.local.excludepatterns", "source.local.sessionid"),
    *("source.local.unique", "source.local.sharedkeyhint", "source.local.differ"),
    *("exec.meta.base", "exec.meta.network", "exec.meta.setsdefaultpath", "exec.secretenv"),
    *("exec.meta.proxyenv", "exec.meta.ulimit", "exec.meta.cgroup.parent", "exec.validexitcode"),
    *("exec.mount.bind", "exec.mount.bind.readwrite-nooutput", "exec.mount.selector"),
    *("exec.mount.cache", "exec.mount.cache.sharing", "exec.mount.tmpfs", "exec.mount.tmpfs.size"),
    *("exec.mount.secret", "exec.mount.ssh", "exec.mount.cache.content", "exec.cgroup"),
    *("exec.meta.removemountstubs.recursive", "meta.exportcache"),
    *("file.base", "file.copy.modestring", "file.symlink.create", "file.rm.wildcard"),
    *("file.copy.includeexcludepatterns", "file.copy.requiredpaths", "file.rm.nofollowsymlink"),
    "file.copy.alwaysreplaceexistingdestpaths",
)
# Labels that clients read from Docker's worker. The first is the `host-gateway` address; the second
# signals support for all exporter and cache types.
_GATEWAY_LABEL = "org.mobyproject.buildkit.worker.moby.host-gateway-ip"
_SNAPSHOTTER_LABEL = "org.mobyproject.buildkit.worker.snapshotter"


def make_version() -> BuildkitVersion:
    return BuildkitVersion(package="sampan", version=BUILDKIT_VERSION)


class WorkerDescription(Struct, frozen=True):
    """`host_gateways` returns the addresses at which containers reach this machine."""

    host_gateways: Callable[[], tuple[str, ...]]

    def make_record(self) -> WorkerRecord:
        """Return the worker's record: its platform, labels and version."""
        host = host_platform()
        platform = PlatformMessage(host.architecture, host.os, host.variant)
        labels = {_SNAPSHOTTER_LABEL: "overlayfs"}
        if gateways := self.host_gateways():
            labels[_GATEWAY_LABEL] = gateways[0]  # clients read a single address
        return WorkerRecord(
            ID=WORKER_ID, Labels=labels, platforms=[platform], buildkit=make_version()
        )
