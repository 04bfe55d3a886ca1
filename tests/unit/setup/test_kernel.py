import gzip

import pytest

from sampan.setup.kernel import Feature, check_feature, read_configuration

VETH = Feature("veth", "veth", "interfaces", ("VETH",))
IPVLAN = Feature("ipvlan", "ipvlan", "LANs", ("IPVLAN",), required=False)
CALLS = Feature("mounts", "mount calls", "binds", ())


@pytest.mark.parametrize(
    ("feature", "answers", "options", "status"),
    [
        (VETH, {}, {"VETH": "m"}, "ok"),
        (VETH, {}, {"BRIDGE": "y"}, "missing"),
        (IPVLAN, {}, {"BRIDGE": "y"}, "optional"),
        (VETH, {}, {}, "unknown"),
        (IPVLAN, {}, {}, "optional"),
        (CALLS, {}, {}, "ok"),  # without an option it goes by the kernel's version
        (CALLS, {"mounts": "not allowed"}, {}, "missing"),
    ],
)
def test_without_a_probe_the_kernel_config_is_used(feature, answers, options, status):
    assert check_feature(feature, answers, options).status == status


def test_a_probe_overrides_the_kernel_config_which_suggests_the_fix():
    finding = check_feature(VETH, {"veth": ""}, {})
    assert (finding.status, finding.found, finding.fix) == ("ok", "works", "")
    finding = check_feature(VETH, {"veth": "Operation not permitted"}, {"VETH": "y"})
    assert (finding.status, finding.found) == ("missing", "Operation not permitted")
    finding = check_feature(IPVLAN, {"ipvlan": "Unknown device type"}, {"VETH": "y"})
    assert (finding.status, finding.fix) == ("optional", "a kernel with CONFIG_IPVLAN")


def test_the_configuration_is_read_from_proc_or_boot(tmp_path):
    text = "CONFIG_VETH=m\n# CONFIG_IPVLAN is not set\nCONFIG_BRIDGE=y\n"
    assert read_configuration("9.9", tmp_path) == {}
    (tmp_path / "boot").mkdir()
    (tmp_path / "boot/config-9.9").write_text(text)
    assert read_configuration("9.9", tmp_path) == {"VETH": "m", "BRIDGE": "y"}
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/config.gz").write_bytes(gzip.compress(b"CONFIG_VXLAN=y\n"))
    assert read_configuration("9.9", tmp_path) == {"VXLAN": "y"}
