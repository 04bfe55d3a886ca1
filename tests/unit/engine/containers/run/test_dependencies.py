"""Whom a container needs running, whom it waits for, and who stops before it."""

from msgspec.structs import replace

from sampan.engine.containers.record import ContainerLink, NetworkMembership, RunState
from sampan.engine.containers.run import dependencies
from sampan.engine.containers.run.dependencies import find_network_owner, list_stopped_dependencies
from sampan.wire.containers import EndpointSettings, HostSettings
from unit.engine.containers.samples import container


def found_in(*containers):
    known = {record.name: record for record in containers} | {
        record.id: record for record in containers
    }
    return known.get


def sharing(name, **host):
    return container(name, host=HostSettings(**{"NetworkMode": "bridge", **host}))


def test_owners_of_namespaces_and_targets_of_links_are_needed():
    vpn = container("vpn")
    shm = container("shm")
    db = container("db")
    app = sharing("app", NetworkMode="container:vpn", IpcMode=f"container:{shm.id}")
    find = found_in(vpn, shm, db, app)
    assert list(dependencies.list_dependencies(app, find)) == [vpn, shm]
    bridge = {"bridge": NetworkMembership("n", EndpointSettings())}
    linked = replace(container("web"), links=(ContainerLink(db.id, "mysql"),), networks=bridge)
    assert list(dependencies.list_dependencies(linked, find)) == [db]
    assert (
        list(dependencies.list_dependencies(sharing("x", PidMode="container:nobody"), find)) == []
    )


def test_missing_dependencies_exclude_running_containers_and_duplicates():
    vpn = container("vpn")
    app = sharing("app", NetworkMode="container:vpn", PidMode="container:vpn")
    assert list(list_stopped_dependencies(app, found_in(vpn, app))) == [vpn]
    running = replace(vpn, state=RunState(pid=7))
    assert not list_stopped_dependencies(app, found_in(running, app))


def test_a_dependency_cycle_does_not_deadlock():
    first = sharing("one", NetworkMode="container:two")
    two = sharing("two", PidMode="container:three")
    three = sharing("three", IpcMode="container:one")
    outside = sharing("outside", NetworkMode="container:one")
    find = found_in(first, two, three, outside)
    assert dependencies.depends_on(first, three.id, find)
    assert not dependencies.depends_on(first, outside.id, find)
    assert not any(list_stopped_dependencies(member, find) for member in (first, two, three))
    assert list(list_stopped_dependencies(outside, find)) == [first]
    own = sharing("own", NetworkMode="container:own")
    assert not list_stopped_dependencies(own, found_in(own))


def test_a_network_namespace_may_be_shared_transitively():
    vpn = container("vpn")
    web = sharing("web", NetworkMode="container:vpn")
    app = sharing("app", NetworkMode=f"container:{web.id}")
    find = found_in(vpn, web, app)
    assert [find_network_owner(member, find) for member in (vpn, web, app)] == [vpn] * 3
    assert find_network_owner(app, found_in(web, app)) is None
    ring = sharing("one", NetworkMode="container:two"), sharing("two", NetworkMode="container:one")
    assert find_network_owner(ring[0], found_in(*ring)) in ring


def names(*containers):
    groups = dependencies.group_in_stop_order(containers, found_in(*containers))
    return [{member.name for member in group} for group in groups]


def service(name, depends_on="", project="shop"):
    labels = {"project": project, "service": name, "depends_on": depends_on}
    labels = {f"com.docker.compose.{key}": value for key, value in labels.items()}
    return container(f"{project}-{name}", Labels=labels)


def test_services_stop_before_those_they_depend_on():
    db = service("db")
    cache = service("cache")
    app = service("app", "db:service_healthy:true,cache:service_started:false")
    web = service("web", "app:service_started:false")
    other = service("db", "web:service_started:false", project="other")
    groups = names(db, cache, app, web, other, container("alone"))
    assert groups == [{"shop-web", "other-db", "alone"}, {"shop-app"}, {"shop-db", "shop-cache"}]


def test_users_of_a_namespace_stop_before_its_owner():
    app = sharing("app", NetworkMode="container:vpn")
    assert names(container("vpn"), app) == [{"app"}, {"vpn"}]


def test_containers_that_use_each_other_stop_together():
    ring = [service("a", "b:x:y"), service("b", "a:x:y"), service("c", "a:x:y")]
    assert names(*ring) == [{"shop-c"}, {"shop-a", "shop-b"}]
    assert names() == []
