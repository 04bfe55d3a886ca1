"""Secrets and configs."""

import base64

import pytest

from sampan.errors import AlreadyExists, InvalidArgument, SampanError
from sampan.wire.swarm import ConfigSpec, SecretSpec
from unit.swarm.control.conftest import shown

RPC = "rpc error: code = InvalidArgument desc = "


def data(size):
    return base64.b64encode(b"x" * size).decode()


def test_a_secret_never_shows_its_data(manager):
    manager.do(manager.control.secrets.create(SecretSpec(Name="s", Data=data(5))))
    view = shown(manager.control.secrets.inspect("s"))
    assert view["Spec"] == {"Name": "s", "Labels": {}}
    manager.do(manager.control.configs.create(ConfigSpec(Name="c", Data=data(5))))
    assert shown(manager.control.configs.inspect("c"))["Spec"]["Data"] == data(5)


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        (SecretSpec(Data=data(1)), RPC + "name must be provided"),
        (
            SecretSpec(Name="bad name", Data=data(1)),
            RPC + "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end "
            "character must be [a-zA-Z0-9]",
        ),
        (
            SecretSpec(Name="s"),
            RPC + "secret data must be larger than 0 and less than 512000 bytes",
        ),
        (
            SecretSpec(Name="s", Data=data(512000)),
            RPC + "secret data must be larger than 0 and less than 512000 bytes",
        ),
        (SecretSpec(Name="s", Data="!!!"), "illegal base64 data at input byte 0"),
    ],
)
def test_secrets_have_names_and_limits(manager, spec, text):
    with pytest.raises(InvalidArgument) as caught:
        manager.do(manager.control.secrets.create(spec))
    assert caught.value.message == text


def test_the_largest_payloads_are_taken(manager):
    manager.do(manager.control.secrets.create(SecretSpec(Name="s", Data=data(511999))))
    manager.do(manager.control.configs.create(ConfigSpec(Name="c", Data=data(1023999))))
    with pytest.raises(AlreadyExists, match="code = AlreadyExists desc = config c already exists"):
        manager.do(manager.control.configs.create(ConfigSpec(Name="c", Data=data(1))))


def test_only_labels_of_a_config_change(manager):
    configs = manager.control.configs
    manager.do(configs.create(ConfigSpec(Name="c", Data=data(1))))
    version = configs.inspect("c").Version.Index
    for wrong in (ConfigSpec(Name="d"), ConfigSpec(Name="c", Data=data(2)), ConfigSpec()):
        with pytest.raises(InvalidArgument, match="only updates to Labels are allowed"):
            manager.do(configs.update("c", version, wrong))
    manager.do(configs.update("c", version, ConfigSpec(Name="c", Labels={"x": "y"})))
    assert shown(configs.inspect("c"))["Spec"]["Labels"] == {"x": "y"}
    with pytest.raises(SampanError, match="update out of sequence"):
        manager.do(configs.update("c", version, ConfigSpec(Name="c")))
