"""What old clients mean by their requests."""

import pytest

from sampan.errors import InvalidArgument
from sampan.server.legacy_create import adapt_request
from sampan.wire.containers import (
    CreateRequest,
    EndpointSettings,
    HealthConfig,
    HostSettings,
    Mount,
    MountBindOptions,
    MountTmpfsOptions,
    MountVolumeOptions,
    NetworkingRequest,
)
from sampan.wire.versions import ApiVersion


def host(version, **settings):
    return adapt_request(
        CreateRequest(HostConfig=HostSettings(**settings)), ApiVersion(1, version)
    ).HostConfig


def test_defaults_match_the_api_version():
    assert [host(version).IpcMode for version in (39, 40, 51)] == ["shareable", "", ""]
    assert host(39, IpcMode="private").IpcMode == "private"
    assert not host(24, AutoRemove=True).AutoRemove
    assert host(25, AutoRemove=True).AutoRemove


def test_fields_newer_than_the_api_version_are_ignored():
    assert host(42, Annotations={"a": "b"}).Annotations is None
    assert host(41, ConsoleSize=[1, 2]).ConsoleSize is None
    bind = MountBindOptions(NonRecursive=True, CreateMountpoint=True)
    odd = Mount(Type="bind", BindOptions=bind, TmpfsOptions=MountTmpfsOptions(SizeBytes=1))
    (mount,) = host(41, Mounts=[odd]).Mounts
    assert (mount.BindOptions, mount.TmpfsOptions) == (MountBindOptions(NonRecursive=True), None)
    (mount,) = host(39, Mounts=[odd]).Mounts
    assert mount.BindOptions == MountBindOptions()
    assert host(42, Mounts=[odd]).Mounts == [odd]
    request = CreateRequest(
        Healthcheck=HealthConfig(Retries=2, StartInterval=5),
        NetworkingConfig=NetworkingRequest(
            EndpointsConfig={"n": EndpointSettings(MacAddress="02:00:00:00:00:01")}
        ),
    )
    old = adapt_request(request, ApiVersion(1, 43))
    assert old.Healthcheck == HealthConfig(Retries=2)
    assert old.NetworkingConfig.EndpointsConfig == {"n": EndpointSettings()}
    assert adapt_request(request, ApiVersion(1, 44)) == request


def test_fields_that_are_unsafe_to_ignore_are_refused():
    forced = Mount(Type="bind", BindOptions=MountBindOptions(ReadOnlyForceRecursive=True))
    with pytest.raises(InvalidArgument, match="ReadOnlyForceRecursive needs API"):
        host(43, Mounts=[forced])
    inner = Mount(Type="volume", VolumeOptions=MountVolumeOptions(Subpath="a"))
    with pytest.raises(InvalidArgument, match="Subpath needs API"):
        host(44, Mounts=[inner])
    assert host(45, Mounts=[inner]).Mounts == [inner]
