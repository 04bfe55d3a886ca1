"""Secrets and configs: their limits, new content, and the way back."""

import base64

import pytest

from sampan.errors import AlreadyExists, InvalidArgument, SampanError
from sampan.swarm.control.revisions import (
    ON_UPDATE_LABEL,
    ContentReaction,
    ContentUpdate,
    replace_content,
)
from sampan.swarm.model import Secret, Service
from sampan.wire.swarm import ConfigSpec, SecretSpec
from unit.swarm.control.conftest import INVALID, refused, shown

NAMES = "only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be"
SIZE = f"{INVALID}secret data must be larger than 0 and less than 512000 bytes"


def data(text):
    return base64.b64encode(text.encode()).decode()


@pytest.fixture
def secrets(manager):
    manager.do(manager.control.secrets.create(SecretSpec(Name="s", Data=data("one"))))
    return manager.control.secrets


@pytest.fixture
def configs(manager):
    manager.do(manager.control.configs.create(ConfigSpec(Name="c", Data=data("one"))))
    return manager.control.configs


def change(manager, text, content="new", then=""):
    """Update the secret, and return what it holds afterwards."""
    secrets = manager.control.secrets
    spec = SecretSpec(Name="s", Data=data(text))
    version = secrets.inspect("s").Version.Index
    manager.do(secrets.update("s", version, spec, ContentUpdate(content=content, reaction=then)))
    return manager.store.tables.find_named(Secret, "s").spec.Data


def test_a_secret_never_shows_its_data(secrets, configs):
    assert shown(secrets.inspect("s"))["Spec"] == {"Name": "s", "Labels": {}}
    assert shown(configs.inspect("c"))["Spec"]["Data"] == data("one")


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        (SecretSpec(Data=data("x")), f"{INVALID}name must be provided"),
        (SecretSpec(Name="a b", Data=data("x")), f"{INVALID}invalid name, {NAMES} [a-zA-Z0-9]"),
        (SecretSpec(Name="s"), SIZE),
        (SecretSpec(Name="s", Data=data("x" * 512000)), SIZE),
        (SecretSpec(Name="s", Data="!!!"), "illegal base64 data at input byte 0"),
    ],
)
def test_secrets_have_names_and_limits(manager, spec, text):
    with refused(text, InvalidArgument):
        manager.do(manager.control.secrets.create(spec))


def test_maximum_size_payloads_are_accepted_and_names_are_unique(manager, secrets, configs):
    manager.do(secrets.create(SecretSpec(Name="large", Data=data("x" * 511999))))
    manager.do(configs.create(ConfigSpec(Name="large", Data=data("x" * 1023999))))
    with pytest.raises(AlreadyExists, match="code = AlreadyExists desc = config c already exists"):
        manager.do(configs.create(ConfigSpec(Name="c", Data=data("x"))))


def test_only_labels_of_a_config_change_unless_a_label_allows_more(manager, configs):
    version = configs.inspect("c").Version.Index
    labels = {ON_UPDATE_LABEL: "HUP"}
    for wrong in (ConfigSpec(Name="d"), ConfigSpec(Name="c", Data=data("two")), ConfigSpec()):
        with pytest.raises(InvalidArgument, match="only updates to Labels are allowed") as refusal:
            manager.do(configs.update("c", version, wrong))
        assert (f"{ON_UPDATE_LABEL}=restart" in refusal.value.hint) == bool(wrong.Data)
    manager.do(configs.update("c", version, ConfigSpec(Name="c", Labels=labels)))
    assert configs.inspect("c").Spec.Labels == labels
    with pytest.raises(SampanError, match="update out of sequence"):
        manager.do(configs.update("c", version, ConfigSpec(Name="c")))
    new = ConfigSpec(Name="c", Data=data("two"), Labels=labels)
    manager.do(configs.update("c", configs.inspect("c").Version.Index, new))
    assert configs.inspect("c").Spec == new


def test_content_can_be_changed_and_rolled_back(manager, secrets):
    assert secrets.inspect("s").Editions is None
    change(manager, "two")
    change(manager, "two")  # the same again is no edition
    assert [edition.Number for edition in secrets.inspect("s").Editions] == [2, 1]
    assert [change(manager, "", "previous") for _ in range(2)] == [data("one"), data("two")]
    assert secrets.inspect("s").Spec.Data == ""


def test_rollback_without_a_previous_revision(manager, secrets):
    with pytest.raises(InvalidArgument, match="secret s has no previous content"):
        change(manager, "", "previous")
    with pytest.raises(InvalidArgument, match="content is new or previous"):
        change(manager, "", "next")
    with pytest.raises(InvalidArgument, match="neither a signal nor restart"):
        change(manager, "two", then="SIGFOO")
    assert manager.store.tables.find_named(Secret, "s").spec.Data == data("one")


def test_content_is_validated_before_the_version(manager, secrets):
    """`stack deploy --dry-run` learns by it whether a secret's content changed."""
    for text, why in (("two", "only updates to Labels"), ("one", "out of sequence")):
        with pytest.raises(SampanError, match=why):
            manager.do(secrets.update("s", 0, SecretSpec(Name="s", Data=data(text))))


def test_services_get_a_rolling_update_and_keep_their_secrets_and_configs(
    manager, secrets, configs
):
    secret = {"SecretID": secrets.inspect("s").ID, "SecretName": "s", "File": {"Name": "s"}}
    config = {"ConfigID": configs.inspect("c").ID, "ConfigName": "c", "File": {"Name": "/c"}}
    manager.service(Secrets=[secret], Configs=[config])
    manager.service(name="other")
    change(manager, "two", then="restart")
    services = manager.store.tables.all(Service)
    assert {s.spec.Name: s.spec.TaskTemplate.ForceUpdate for s in services} == {
        "web": 1,
        "other": 0,
    }
    for noun, files in (("secret", secrets), ("config", configs)):
        why = f"{INVALID}{noun} '{noun[0]}' is in use by the following service: web"
        with refused(why, InvalidArgument):
            manager.do(files.remove(noun[0]))
    manager.do(manager.control.services.remove("web"))
    manager.do(secrets.remove("s"))
    manager.do(configs.remove("c"))


def test_a_record_remains_small_enough_for_the_store():
    secret = Secret(id="s", spec=SecretSpec(Name="s", Data="a"))
    for number in range(9):
        secret = replace_content(secret, str(number) * 400_000, number, ContentReaction())
    assert [revision.number for revision in secret.previous_revisions] == [9, 8]
