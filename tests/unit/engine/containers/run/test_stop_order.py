"""Whoever uses a container stops before it."""

from sampan.engine.containers.run.dependencies import group_to_stop
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container


def names(*containers):
    known = {one.name: one for one in containers} | {one.id: one for one in containers}
    return [{one.name for one in group} for group in group_to_stop(containers, known.get)]


def service(name, depends_on="", project="shop"):
    labels = {"project": project, "service": name, "depends_on": depends_on}
    labels = {f"com.docker.compose.{key}": value for key, value in labels.items()}
    return container(f"{project}-{name}", Labels=labels)


def test_services_stop_before_those_they_depend_on():
    db, cache = service("db"), service("cache")
    app = service("app", "db:service_healthy:true,cache:service_started:false")
    web = service("web", "app:service_started:false")
    other = service("db", "web:service_started:false", project="other")
    groups = names(db, cache, app, web, other, container("alone"))
    assert groups == [{"shop-web", "other-db", "alone"}, {"shop-app"}, {"shop-db", "shop-cache"}]


def test_users_of_a_namespace_stop_before_its_owner():
    vpn = container("vpn")
    app = container("app", host=HostSettings(NetworkMode="container:vpn"))
    assert names(vpn, app) == [{"app"}, {"vpn"}]


def test_containers_that_use_each_other_stop_together():
    ring = [service("a", "b:x:y"), service("b", "a:x:y"), service("c", "a:x:y")]
    assert names(*ring) == [{"shop-c"}, {"shop-a", "shop-b"}]
    assert names() == []
