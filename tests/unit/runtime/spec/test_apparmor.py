from importlib import resources

import pytest

from sampan.runtime.spec import apparmor
from sampan.runtime.spec.apparmor import AppArmorNotEnabled
from support.programs import write_script


@pytest.mark.parametrize(
    ("asked", "privileged", "supported", "profile"),
    [
        (None, False, True, "docker-default"),
        (None, True, True, "unconfined"),
        ("mine", True, True, "mine"),
        ("unconfined", False, True, "unconfined"),
        (None, False, False, ""),
        ("unconfined", False, False, ""),
    ],
)
def test_the_effective_profile(asked, privileged, supported, profile):
    assert apparmor.choose_profile(asked, privileged=privileged, supported=supported) == profile


def test_an_unavailable_profile_is_refused():
    with pytest.raises(AppArmorNotEnabled, match='not enabled on this host: profile "mine"'):
        apparmor.check_profile("mine", supported=False)
    assert apparmor.check_profile("mine", supported=True) == ()
    assert apparmor.check_profile("unconfined", supported=False) == ()
    assert apparmor.check_profile(None, supported=False) == ()
    assert len(apparmor.check_profile("docker-default", supported=False)) == 1


def test_apparmor_status_is_read_from_the_kernel(tmp_path):
    parameter = tmp_path / "enabled"
    folder = tmp_path / "apparmor"
    profiles = folder / "profiles"
    assert not apparmor.is_enabled(parameter, profiles)
    parameter.write_text("Y\n")
    assert not apparmor.is_enabled(parameter, profiles)  # securityfs isn't mounted
    folder.mkdir()
    assert apparmor.is_enabled(parameter, profiles)
    parameter.write_text("N\n")
    assert not apparmor.is_enabled(parameter, profiles)
    assert not apparmor.is_loaded("docker-default", profiles)
    profiles.write_text("/usr/bin/man (enforce)\ndocker-default (enforce)\na b (complain)\n")
    assert apparmor.is_loaded("docker-default", profiles)
    assert apparmor.is_loaded("a b", profiles)
    assert not apparmor.is_loaded("docker", profiles)


@pytest.mark.parametrize("family", ["alg", "vsock"])
def test_the_profile_denies_sockets_that_are_not_isolated(family):
    data = resources.files("sampan.runtime").joinpath("data/sampan-default.apparmor")
    assert f"\n  deny network {family},\n" in data.read_text()


@pytest.fixture
def kernel(tmp_path, monkeypatch):
    """The kernel's list of profiles; a parser that loads what it is given."""
    profiles = tmp_path / "profiles"
    note = r'sed -n "s/^profile \([^ ]*\).*/\1 (enforce)/p"'
    write_script(tmp_path / "apparmor_parser", f"{note} >> {profiles}")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(apparmor, "_PROFILES_FILE", profiles)
    (tmp_path / "apparmor.d/abstractions").mkdir(parents=True)
    monkeypatch.setattr(apparmor, "_POLICY_DIRECTORY", tmp_path / "apparmor.d")
    return profiles


def prepare(requested=None, **options):
    return apparmor.prepare_profile(requested, privileged=False, supported=True, **options)


@pytest.mark.parametrize("requested", [None, "docker-default", "sampan-default"])
def test_the_default_profile_is_loaded_once_when_a_container_needs_it(kernel, requested):
    apparmor.refresh_profile()
    assert not kernel.exists()
    assert prepare(requested) == prepare(requested) == "sampan-default"
    assert kernel.read_text() == "sampan-default (enforce)\n"


def test_a_new_engine_replaces_its_own_profile_but_not_that_of_dockerd(kernel):
    loaded = "docker-default (enforce)\nsampan-default (enforce)\n"
    kernel.write_text(loaded)
    (kernel.parent / "apparmor.d/other").write_text("profile docker-default-nginx {}\n")
    apparmor.refresh_profile()
    assert prepare() == "sampan-default"
    assert kernel.read_text() == f"{loaded}sampan-default (enforce)\n"


@pytest.mark.parametrize("name", ["docker-default", "sampan-default"])
def test_a_customized_profile_is_used_and_not_replaced(kernel, name):
    kernel.write_text(f"{name} (enforce)\n")
    (kernel.parent / "apparmor.d/containers").write_text(f'# Stricter\nprofile "{name}" {{}}\n')
    apparmor.refresh_profile()
    assert prepare() == name
    assert kernel.read_text() == f"{name} (enforce)\n"


@pytest.mark.parametrize("name", ["docker-default", "sampan-default"])
def test_containers_in_one_pid_namespace_get_the_same_default_profile(kernel, tmp_path, name):
    kernel.write_text("docker-default (enforce)\n")
    (tmp_path / "7/attr").mkdir(parents=True)
    (tmp_path / "7/attr/current").write_text(f"crun//&{name} (mixed)\n")
    assert prepare(pid_namespace=f"{tmp_path}/7/ns/pid") == name


@pytest.mark.parametrize(
    ("asked", "privileged", "supported"),
    [("mine", False, True), (None, True, True), ("unconfined", False, True), (None, False, False)],
)
def test_no_profile_is_loaded_for_containers_that_do_not_need_the_default(
    kernel, asked, privileged, supported
):
    apparmor.prepare_profile(asked, privileged=privileged, supported=supported)
    assert not kernel.exists()


def test_a_profile_load_failure_is_reported_only_if_the_profile_was_requested(kernel, caplog):
    write_script(kernel.parent / "apparmor_parser", "echo no access >&2; exit 1")
    assert apparmor.prepare_profile(None, privileged=False, supported=True) == ""
    assert "no access" in caplog.text
    asked = apparmor.prepare_profile("docker-default", privileged=False, supported=True)
    assert asked == "sampan-default", "the runtime refuses it"
