"""daemon.json files and command lines as they were written for dockerd."""

import pytest

from sampan.daemon import main
from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.errors import InvalidArgument


def test_supported_settings_take_effect(configured):
    config = configured(
        {
            "default-ulimits": {"nofile": {"Name": "nofile", "Hard": 64000, "Soft": 32000}},
            "default-shm-size": "128M",
            "proxies": {"http-proxy": "http://proxy.example:3128", "no-proxy": "*.test"},
            "max-concurrent-uploads": 2,
            "max-download-attempts": 9,
            "shutdown-timeout": 60,
            "live-restore": False,
            "features": {"buildkit": False},
            "init": True,
            "graph": "/mnt/images",
        },
        *("--default-ulimit", "nproc=10:20", "--default-ulimit=core=0"),
        *("--metrics-addr", "127.0.0.1:9323", "--log-format=json", "--no-new-privileges"),
    )
    assert config.default_ulimits == {"nofile": (32000, 64000), "nproc": (10, 20), "core": (0, 0)}
    assert config.default_shm_size == 128 << 20
    assert (config.http_proxy, config.no_proxy) == ("http://proxy.example:3128", "*.test")
    assert (config.max_concurrent_uploads, config.max_download_attempts) == (2, 9)
    assert (config.live_restore, config.shutdown_timeout) == (False, 60)
    assert config.features == {"buildkit": False}
    assert config.init
    assert str(config.data_root) == "/mnt/images"
    assert config.no_new_privileges


STATED = {
    "storage-driver": "overlay2",
    "storage-opts": ["overlay2.override_kernel_check=true"],
    "exec-opts": ["native.cgroupdriver=systemd"],
    "userland-proxy": False,
    "userland-proxy-path": "/usr/libexec/docker-proxy",
    "iptables": False,
    "ip6tables": False,
    "ip-masq": False,
    "ip-forward": False,
    "containerd": "/run/containerd/containerd.sock",
    "selinux-enabled": True,
    "allow-nondistributable-artifacts": ["registry.example"],
    "userns-remap": "",
    "raw-logs": False,
    "authorization-plugins": [],
    "features": {"buildkit": True, "containerd-snapshotter": True},
    "network-control-plane-mtu": 1500,
    "swarm-raft-election-tick": 10,
    "min-api-version": "1.24",
    "nri-opts": {"enable": False},
    "max-concurrent-uploads": None,
    "proxies": {"http-proxy": None},
}


def test_address_of_the_host_has_an_old_and_a_new_name(configured):
    assert configured({"host-gateway-ip": "10.0.0.1"}).host_gateway_ips == ("10.0.0.1",)
    both = ["10.0.0.1", "fd00::1"]
    assert configured({"host-gateway-ips": both}).host_gateway_ips == tuple(both)
    assert configured({}, "--host-gateway-ip", "::1").host_gateway_ips == ("::1",)


def test_settings_that_match_the_built_in_behavior_are_accepted(configured):
    assert configured(STATED).features["containerd-snapshotter"]
    units = "-s overlay2 --containerd=/run/x.sock --exec-opt native.cgroupdriver=cgroupfs"
    assert configured({}, *units.split(), "--iptables", "--userland-proxy=false", "-H", "fd://")


def test_typical_config_files_of_other_hosts_are_accepted(configured):
    config = configured(
        {
            "storage-driver": "btrfs",
            "storage-opts": ["btrfs.min_space=1G"],
            "oom-score-adjust": -500,
            "runtimes": {
                "runc": {"path": "runc"},
                "nvidia": {"args": [], "path": "nvidia-container-runtime"},
                "own": {"runtimeType": "io.containerd.runc.v2", "options": {"BinaryName": "/runc"}},
            },
            "default-address-pools": [{"base": "10.177.100.0/16", "size": 24}],
        }
    )
    assert config.oom_score_adjust == -500
    assert config.runtimes["own"].path == "/runc"
    assert config.default_address_pools == (("10.177.0.0/16", 24),)


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ({"storage-driver": "windowsfilter"}, "storage-driver can't be windowsfilter: it is not a"),
        ({"storage-opts": ["overlay2.size=10G"]}, "overlayfs takes no options"),
        ({"oom-score-adjust": 2000}, "invalid oom-score-adjust: 2000"),
        ({"runtimes": {"k": {"runtimeType": "io.containerd.kata.v2"}}}, "no containerd to run"),
        ({"rootless": True}, "rootless can't be true: use the flag --rootless"),
        ({"iptables": False, "icc": False}, "--iptables=false with --icc=false"),
        ({"iptables": False, "ip6tables": True}, "enable both or neither"),
        ({"exec-opts": ["isolation=x"]}, "exec-opts can't be"),
        ({"min-api-version": "1.99"}, "min-api-version can't be 1.99: the highest API version"),
        ({"min-api-version": "new"}, "min-api-version can't be new: the highest API version"),
        ({"nri-opts": {"enable": True}}, "plugins are not supported"),
        ({"host-gateway-ips": ["10.0.0.1", "x"]}, "x is not an ip address"),
        ({"host-gateway-ip": 5}, "host-gateway-ips must be of type list"),
        ({"storage-drivr": "overlay2"}, "(do you mean storage-driver for storage-drivr?)"),
        ({"features": {"buildkitt": True}}, "unknown feature buildkitt"),
        ({"default-ulimits": {"nofile": 5}}, "default-ulimits must be of type ulimits"),
        ({"default-ipc-mode": "host"}, "invalid default-ipc-mode host: must be one of private"),
    ],
)
def test_unsupported_settings_are_refused_by_name(configured, content, text):
    with pytest.raises(InvalidArgument) as caught:
        configured(content)
    assert text in caught.value.message


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
def test_a_file_reads_the_same_however_it_was_saved(configured, encoding):
    text = '{\r\n  "labels": ["place=Zürich"]\r\n}\r\n'
    assert configured(text.encode(encoding)).labels == ("place=Zürich",)


def test_a_file_in_another_encoding_names_the_line(configured):
    with pytest.raises(InvalidArgument, match="line 2: byte 0xfc isn't UTF-8: save it as UTF-8"):
        configured('{\n"labels": ["place=Zürich"]}'.encode("latin-1"))


def test_rules_for_the_build_cache(configured):
    rules = [
        {"keepStorage": "10GB", "filter": ["unused-for=24h", "type=source.local"]},
        {"maxUsedSpace": "50GB", "all": True, "filter": {"id": {"x": True}}},
    ]
    first, second = configured({"builder": {"gc": {"policy": rules}}}).builder.policy
    assert (first.reserved_bytes, first.unused_for_ns) == (10 << 30, 24 * 3600 * 10**9)
    assert first.filters.get("type") == ("source.local",)
    assert second == CachePruneOptions(
        everything=True, max_used_bytes=50 << 30, filters=second.filters
    )
    assert second.filters.get("id") == ("x",)


def test_labels_are_refused_where_selinux_is_on(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(main, "SELINUX_ENFORCE_FILE", tmp_path)
    assert main.entry(["--validate", "--selinux-enabled"]) == 1
    assert "SELinux labels aren't set" in capsys.readouterr().err
