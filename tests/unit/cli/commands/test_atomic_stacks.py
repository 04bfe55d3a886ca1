"""`stack deploy --atomic`: the request that a Compose file becomes, and what is refused."""

import base64
import json

import pytest

from sampan.wire.extensions import features

PATH = "/sampan/stacks/shop"
DATABASE = {"image": "app", "volumes": ["data:/data"]}
ANONYMOUS = "a" * 64


class Manager:
    """Canned responses of node1, in a swarm of three nodes with the IDs n1, n2 and n3."""

    def __init__(self, sampan, engine, write):
        self._sampan = sampan
        self._engine = engine
        self._write = write
        nodes = [
            {
                "ID": f"n{number}",
                "Description": {"Hostname": f"node{number}"},
                "Spec": {"Role": "manager", "Availability": "active"},
                "Status": {},
            }
            for number in (1, 2, 3)
        ]
        self.reports = {
            node["ID"]: {"NodeID": node["ID"], **node["Description"], "Volumes": [], "Error": ""}
            for node in nodes
        }
        self.image = {"Id": "sha256:1d", "Config": {}}
        self.preview = {"Services": [], "Refusals": [], "Warnings": []}
        self.answer("GET /info", {"Swarm": {"ControlAvailable": True, "NodeID": "n1"}})
        self.answer("GET /nodes", nodes)
        self.answer("GET /sampan/swarm/volumes", list(self.reports.values()))
        self.answer("GET /images/app/json", self.image)
        self.answer("GET /sampan/files", {"Absent": [], "Missing": []})
        self.answer(f"GET {PATH}/changes", {"Last": 0, "Running": None})
        self.answer(f"POST {PATH}/preview", self.preview)
        self.answer(f"POST {PATH}/file-name", {"Name": "named-by-content"})
        for route in ("changes", "adoption"):
            self.answer(f"POST {PATH}/{route}", {"Result": "done"})
        for kind in ("services", "secrets", "configs", "containers/json"):
            self.answer(f"GET /{kind}", [])
        self.answer("GET /networks", [{"Name": "shop_default", "Id": "net"}])
        self.answer("POST /configs/create", {"ID": "c1"})

    def answer(self, route, body):
        headers = {features.HEADER: f"{features.STACK_RELEASES},{features.PROJECT_FILES}"}
        self._engine.answers[tuple(route.split())] = [(body, 200, {"headers": headers})]

    def add_volume(self, *nodes, name="shop_data"):
        for node in nodes:
            self.reports[node]["Volumes"].append(name)

    def add_database(self, node):
        """Make the stack atomic, with the service `db` pinned to a node."""
        container = {"Image": "app", "Mounts": [{"Source": "shop_data", "Target": "/data"}]}
        task = {"ContainerSpec": container, "Placement": {"Constraints": [f"node.id=={node}"]}}
        spec = {"Name": "shop_db", "Labels": {}, "Mode": {"Replicated": {}}, "TaskTemplate": task}
        self.answer("GET /services", [{"Spec": spec}])
        self.answer(f"GET {PATH}/changes", {"Last": 1, "Running": None})
        self.answer(f"GET {PATH}", {"Release": 1, "VolumeNodes": {}})
        return spec

    def add_compose_container(self, **mount):
        container = {
            "Id": "c1",
            "Names": ["/shop-db-1"],
            "State": "running",
            "Labels": {"com.docker.compose.service": "db", "com.docker.compose.config-hash": "1"},
            "Mounts": [{"Destination": "/data", "RW": True, **mount}],
        }
        self.answer("GET /containers/json", [container])

    def deploy(self, services, flags="--atomic", **sections):
        document = {"services": services, "volumes": {"data": {}}, **sections}
        self._write("compose.yaml", json.dumps(document))
        return self._sampan(f"stack deploy -c compose.yaml {flags} shop")

    def translate(self, services, **sections):
        """Deploy, and return the request's services by name."""
        outcome = self.deploy(services, **sections)
        assert outcome.status == 0, outcome.err
        return {service["Name"]: service for service in self._engine.sent["Services"]}

    def refuse(self, services, flags="--atomic --yes", **sections):
        """Return the error of a deploy that must fail without changing anything."""
        outcome = self.deploy(services, flags, **sections)
        assert outcome.status == 1
        writes = {path for path in self._engine.paths() if not path.startswith("GET")}
        assert writes <= {f"POST {PATH}/preview", f"POST {PATH}/file-name"}
        return outcome.err


@pytest.fixture
def manager(sampan, engine, write):
    return Manager(sampan, engine, write)


def get_container(service):
    return service["Spec"]["TaskTemplate"]["ContainerSpec"]


def list_constraints(service):
    return service["Spec"]["TaskTemplate"].get("Placement", {}).get("Constraints", [])


def constrain(service, constraint):
    return {**service, "deploy": {"placement": {"constraints": [constraint]}}}


def test_all_refusals_are_reported_at_once_with_their_fixes(manager):
    manager.preview["Refusals"] = ["a manager is too old"]
    web = {"image": "app", "ports": ["127.0.0.1:80:80"], "pid": "host", "volumes": ["/srv:/srv"]}
    database = {**DATABASE, "secrets": ["key"], "x-sampan": {"update": {"snapshot": True}}}
    error = manager.refuse({"web": web, "db": database}, secrets={"key": {"file": "missing"}})
    for text in ("become public", "pid isn't", "is writable", "snapshot", "can't read", "too old"):
        assert text in error
    assert error.count("Fix: ") == 5


def test_migrations_and_scheduled_jobs_become_swarm_jobs(manager):
    completed = {"migrate": {"condition": "service_completed_successfully"}}
    schedule = {"cron": "0 3 * * *", "concurrency": "queue"}
    services = manager.translate(
        {"web": {"image": "app", "depends_on": completed}, "migrate": {"image": "app"}},
        jobs={"report": {"image": "app", "triggers": {"schedule": [schedule]}}},
    )
    assert list(services) == ["migrate", "web", "report"]
    assert [service["IsMigration"] for service in services.values()] == [True, False, False]
    assert "ReplicatedJob" in services["migrate"]["Spec"]["Mode"]
    report = services["report"]["Spec"]
    assert report["Labels"]["org.sampan.schedule"] == "0 3 * * *"
    assert report["Labels"]["org.sampan.schedule.overlap"] == "wait"
    assert report["TaskTemplate"]["RestartPolicy"] == {"Condition": "none"}


def test_keys_with_an_exact_equivalent_are_translated(manager):
    web = {"image": "app", "shm_size": "1m", "mem_limit": "8m", "memswap_limit": "9m"}
    web |= {"container_name": "front", "environment": {"A": "{{name}}", "B": "{{.Task.Slot}}"}}
    task = manager.translate({"web": web})["web"]["Spec"]["TaskTemplate"]
    assert task["ContainerSpec"]["Mounts"][0]["TmpfsOptions"]["SizeBytes"] == 1 << 20
    assert task["ContainerSpec"]["Env"] == ['A={{"{{"}}name}}', "B={{.Task.Slot}}"]
    assert task["Resources"]["SwapBytes"] == 1 << 20
    assert task["Networks"][0]["Aliases"] == ["web", "front"]


def test_a_read_only_file_is_sent_as_a_config(manager, engine, write):
    write("app.ini", "debug=no")
    web = manager.translate({"web": {"image": "app", "volumes": ["./app.ini:/app.ini:ro"]}})["web"]
    [config] = get_container(web)["Configs"]
    assert (config["ConfigName"], config["File"]["Name"]) == ("named-by-content", "/app.ini")
    assert "Mounts" not in get_container(web)
    [created] = [request.json for request in engine.requests if request.path == "/configs/create"]
    assert base64.b64decode(created["Data"]) == b"debug=no"


def test_the_config_of_a_domain_is_named_by_content_too(manager):
    labels = {"org.sampan.domain": "shop.test", "org.sampan.domain.config": "site"}
    configs = {"site": {"content": "encode gzip"}}
    web = manager.translate({"web": {"image": "app", "labels": labels}}, configs=configs)["web"]
    assert web["Spec"]["Labels"]["org.sampan.domain.config"] == "named-by-content"


def test_a_pulled_image_is_named_by_digest_and_any_other_by_id(manager):
    assert manager.translate({"db": DATABASE})["db"]["ImageId"] == "sha256:1d"
    manager.image["RepoDigests"] = [f"app@sha256:{'d' * 64}"]
    database = manager.translate({"db": DATABASE})["db"]
    assert [get_container(database)["Image"]] == manager.image["RepoDigests"]
    assert not database["ImageId"]


def test_a_manager_without_the_tag_keeps_the_deployed_image(manager):
    manager.add_database("n1")["Labels"]["com.docker.stack.image"] = "postgres"
    database = manager.translate({"db": {**DATABASE, "image": "postgres"}})["db"]
    assert get_container(database)["Image"] == "app"


def test_services_that_share_volumes_are_pinned_to_the_node_that_has_them(manager):
    manager.add_volume("n2")
    sharing = {"image": "app", "x-sampan": {"update": {"share-volumes": True}}}
    services = manager.translate(
        {
            "db": DATABASE,
            "files": {**sharing, "volumes": ["new:/new"]},
            "reader": {"image": "app", "volumes": ["new:/new:ro", "data:/data:ro"]},
            "web": {"image": "app"},
        },
        volumes={"data": {}, "new": {}},
    )
    assert list(map(list_constraints, services.values())) == [["node.id==n2"]] * 3 + [[]]
    orders = [service["Spec"]["UpdateConfig"]["Order"] for service in services.values()]
    assert orders == ["stop-first"] + ["start-first"] * 3


@pytest.mark.parametrize(
    ("deploy", "options"),
    [({"mode": "global"}, {}), ({}, {"move": "yes"}), ({}, {"type": "nfs", "device": ":/data"})],
)
def test_global_services_and_moving_and_network_volumes_are_not_pinned(manager, deploy, options):
    manager.add_volume("n1", "n2")
    volumes = {"data": {"driver_opts": options}}
    services = manager.translate({"db": {**DATABASE, "deploy": deploy}}, volumes=volumes)
    assert list_constraints(services["db"]) == []


def test_a_new_volume_is_on_the_manager_unless_a_constraint_excludes_it(manager):
    outcome = manager.deploy({"db": DATABASE}, "--atomic --dry-run")
    assert outcome.status == 2
    assert "create   volume    shop_data: on node1" in outcome.out
    services = manager.translate({"db": constrain(DATABASE, "node.hostname==node3")})
    assert list_constraints(services["db"]) == ["node.hostname==node3", "node.id==n3"]


@pytest.mark.parametrize(
    ("node", "report", "problem"),
    [
        ("n3", {"Volumes": ["shop_data"]}, "exists on several nodes: node2, node3"),
        ("n3", {"Error": "it is down"}, "node3 may have the volume shop_data"),
        ("n2", {"Writers": {"shop_data": "shop-db-1"}}, "in use by the container shop-db-1"),
    ],
)
def test_a_volume_that_may_be_stale_or_in_use_is_refused(manager, node, report, problem):
    manager.add_volume("n2")
    manager.reports[node] |= report
    assert problem in manager.refuse({"db": DATABASE})


def test_a_constraint_that_excludes_the_node_of_the_volume_is_refused(manager):
    manager.add_volume("n2")
    assert "excludes node2" in manager.refuse({"db": constrain(DATABASE, "node.hostname!=node2")})


def test_an_existing_pin_wins_over_a_copy_on_a_returned_node(manager):
    manager.add_volume("n1", "n3")
    manager.add_database("n3")
    outcome = manager.deploy({"db": DATABASE}, "--dry-run")
    assert outcome.status == 0
    assert "keep     volume    shop_data: on node3" in outcome.out
    assert "stays atomic" in outcome.err
    assert "the copy on node1 is unused" in outcome.err


def test_leaving_atomic_mode_needs_the_pin_in_the_file(manager):
    manager.add_database("n3")
    assert "add `node.id==n3`" in manager.refuse({"db": DATABASE}, "--atomic=false")


def test_a_plain_deploy_warns_about_update_settings(manager):
    outcome = manager.deploy({"db": DATABASE}, "--dry-run", **{"x-sampan": {"update": "atomic"}})
    assert "x-sampan.update has no effect on a stack without --atomic" in outcome.err


def test_adoption_needs_consent_and_names_anonymous_volumes(manager, engine):
    manager.image["Config"]["Volumes"] = {"/data": {}}
    manager.add_compose_container(Type="volume", Name=ANONYMOUS)
    assert "add --yes" in manager.refuse({"db": {"image": "app"}}, "--atomic")
    assert f"name: {ANONYMOUS}" in manager.refuse({"db": {"image": "app", "scale": 2}})
    database = manager.translate({"db": {"image": "app"}}, flags="--atomic --yes")["db"]
    assert engine.sent["Volumes"] == {ANONYMOUS: "shop_db_data"}
    assert get_container(database)["Mounts"][0]["Source"] == "shop_db_data"
    assert list_constraints(database) == ["node.id==n1"]


def test_adoption_refuses_a_data_directory_with_another_path_or_node(manager):
    manager.add_compose_container(Type="bind", Source="/srv/data")
    database = constrain({"image": "app", "volumes": ["./data:/data"]}, "node.hostname==node2")
    error = manager.refuse({"db": database})
    assert "write the absolute path /srv/data" in error
    assert "has its data on node1" in error


def test_a_running_cron_job_does_not_block_an_adoption(manager):
    labels = {"com.docker.job.run-id": "1"}
    run = {"Id": "c1", "Names": ["/job-1"], "State": "running", "Labels": labels}
    manager.answer("GET /containers/json", [run])
    manager.reports["n1"] |= {"Volumes": ["shop_data"], "Writers": {"shop_data": "job-1"}}
    assert "adopt    project" in manager.deploy({"db": DATABASE}, "--atomic --dry-run").out


def test_a_rollback_with_data_is_refused(sampan):
    outcome = sampan("stack rollback --with-data shop")
    assert outcome.status == 1
    assert "a stack takes no snapshots" in outcome.err
