import gzip

from sampan.setup.findings import FindingStatus
from sampan.setup.kernel import Feature, check_feature, read_configuration

VETH = Feature("veth", "veth", "interfaces", ("VETH",))
IPVLAN = Feature("ipvlan", "ipvlan", "LANs", ("IPVLAN",), required=False)
CALLS = Feature("mounts", "mount calls", "binds", ())


def test_a_trial_counts_for_more_than_the_configuration():
    found = check_feature(VETH, {"veth": ""}, {})
    assert (found.status, found.found, found.remedy) == (FindingStatus.OK, "works", "")
    found = check_feature(VETH, {"veth": "Operation not permitted"}, {"VETH": "y"})
    assert (found.status, found.found) == (FindingStatus.MISSING, "Operation not permitted")


def test_what_lacks_names_the_kernels_options():
    found = check_feature(IPVLAN, {"ipvlan": "Unknown device type"}, {"VETH": "y"})
    assert found.status is FindingStatus.OPTIONAL
    assert found.remedy == "a kernel with CONFIG_IPVLAN"


def test_without_a_trial_the_configuration_answers():
    assert check_feature(VETH, {}, {"VETH": "m"}).status is FindingStatus.OK
    assert check_feature(VETH, {}, {"BRIDGE": "y"}).status is FindingStatus.MISSING
    assert check_feature(IPVLAN, {}, {"BRIDGE": "y"}).status is FindingStatus.OPTIONAL


def test_without_either_it_is_unknown():
    assert check_feature(VETH, {}, {}).status is FindingStatus.UNKNOWN
    assert check_feature(IPVLAN, {}, {}).status is FindingStatus.OPTIONAL


def test_calls_without_an_option_go_by_the_kernels_version():
    assert check_feature(CALLS, {}, {}).status is FindingStatus.OK
    assert check_feature(CALLS, {"mounts": "not allowed"}, {}).status is FindingStatus.MISSING


def test_the_configuration_is_read_from_proc_or_boot(tmp_path):
    text = "CONFIG_VETH=m\n# CONFIG_IPVLAN is not set\nCONFIG_BRIDGE=y\n"
    assert read_configuration("9.9", tmp_path) == {}
    (tmp_path / "boot").mkdir()
    (tmp_path / "boot/config-9.9").write_text(text)
    assert read_configuration("9.9", tmp_path) == {"VETH": "m", "BRIDGE": "y"}
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/config.gz").write_bytes(gzip.compress(b"CONFIG_VXLAN=y\n"))
    assert read_configuration("9.9", tmp_path) == {"VXLAN": "y"}
