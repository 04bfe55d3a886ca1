"""New content for secrets and configs, and the way back."""

import base64

import pytest

from sampan.errors import InvalidArgument, SampanError
from sampan.swarm.control.editions import ON_UPDATE, ContentReaction, ContentUpdate, replace_content
from sampan.swarm.model import Secret, Service
from sampan.wire.services import FileTarget, SecretReference, ServiceContainer, TaskSpec
from sampan.wire.swarm import ConfigSpec, SecretSpec


def data(text):
    return base64.b64encode(text.encode()).decode()


@pytest.fixture
def secrets(manager):
    manager.do(manager.control.secrets.create(SecretSpec(Name="s", Data=data("one"))))
    return manager.control.secrets


def change(manager, text, content="new", then=""):
    secrets = manager.control.secrets
    spec = SecretSpec(Name="s", Data=data(text))
    version = secrets.inspect("s").Version.Index
    manager.do(secrets.update("s", version, spec, ContentUpdate(content=content, reaction=then)))


def held(manager):
    found = manager.store.tables.find_named(Secret, "s")
    return base64.b64decode(found.spec.Data).decode()


def test_content_changes_and_comes_back(manager, secrets):
    assert secrets.inspect("s").Editions is None
    change(manager, "two")
    change(manager, "two")  # the same again is no edition
    assert [each.Number for each in secrets.inspect("s").Editions] == [2, 1]
    change(manager, "", "previous")
    assert held(manager) == "one"
    change(manager, "", "previous")
    assert held(manager) == "two"
    assert secrets.inspect("s").Spec.Data == ""


def test_there_may_be_nothing_to_go_back_to(manager, secrets):
    with pytest.raises(InvalidArgument, match="secret s has no earlier content"):
        change(manager, "", "previous")
    with pytest.raises(InvalidArgument, match="content is new or previous"):
        change(manager, "", "next")
    with pytest.raises(InvalidArgument, match="neither a signal nor restart"):
        change(manager, "two", then="SIGFOO")
    assert held(manager) == "one"


def test_the_label_lets_every_client_change_it(manager):
    configs = manager.control.configs
    labels = {ON_UPDATE: "HUP"}
    manager.do(configs.create(ConfigSpec(Name="c", Data=data("one"), Labels=labels)))
    version = configs.inspect("c").Version.Index
    manager.do(configs.update("c", version, ConfigSpec(Name="c", Data=data("2"), Labels=labels)))
    assert configs.inspect("c").Spec.Data == data("2")


def test_content_is_judged_before_the_version(manager, secrets):
    """`stack deploy --dry-run` learns by it whether a secret's content changed."""
    for text, why in (("two", "only updates to Labels"), ("one", "out of sequence")):
        with pytest.raises(SampanError, match=why):
            manager.do(secrets.update("s", 0, SecretSpec(Name="s", Data=data(text))))


def test_services_that_use_it_are_rolled_over(manager, secrets):
    identifier = secrets.inspect("s").ID
    reference = SecretReference(File=FileTarget(Name="s"), SecretID=identifier, SecretName="s")
    container = ServiceContainer(Image="x", Secrets=[reference])
    manager.service(Name="user", TaskTemplate=TaskSpec(ContainerSpec=container))
    manager.service(Name="other")
    change(manager, "two", then="restart")
    forced = {
        each.spec.Name: each.spec.TaskTemplate.ForceUpdate
        for each in manager.store.tables.all(Service)
    }
    assert forced == {"user": 1, "other": 0}


def test_a_record_stays_small_enough_for_the_store():
    secret = Secret(id="s", spec=SecretSpec(Name="s", Data="a"))
    for number in range(9):
        secret = replace_content(secret, str(number) * 400_000, number, ContentReaction())
    assert [each.number for each in secret.earlier] == [9, 8]
