"""Verbs of services: what they send, which columns they print."""

from copy import deepcopy

from sampan.cli.commands.services.listing import format_ports, format_replicas
from sampan.wire.stdcopy import encode_frame
from unit.cli.commands.service import DIGEST, NODE, SERVICE, TASK


def test_service_create_sends_what_dockers_client_sends(create):
    port = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 80, "PublishMode": "ingress"}
    assert create("--name web --replicas 2 -p 80:80") == {
        "Name": "web",
        "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:latest@" + DIGEST, "Init": False, "DNSConfig": {}},
            "Resources": {"Limits": {}, "Reservations": {}},
            "Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]},
            "ForceUpdate": 0,
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "EndpointSpec": {"Mode": "vip", "Ports": [port]},
    }


def test_service_create_knows_its_flags(engine, create):
    engine.on("GET", "/secrets", [{"ID": "sec1", "Spec": {"Name": "s1"}}])
    engine.on("GET", "/configs", [{"ID": "cfg1", "Spec": {"Name": "k1"}}])
    body = create(
        "--mode global --secret s1 --config source=k1,target=/etc/k,mode=0400 "
        "--constraint node.role==worker --limit-cpu 0.5 --memory-swap 1m --memory-swappiness 0 "
        "--reserve-memory 64m --restart-condition none --update-order start-first "
        "--host db:10.0.0.9 --placement-pref spread=node.labels.zone --network name=back,alias=w "
        "--cap-add net_admin -p mode=host,target=53,protocol=udp",
        "sleep -1",
    )
    container = body["TaskTemplate"]["ContainerSpec"]
    assert container["Args"] == ["sleep", "-1"]
    assert container["Hosts"] == ["10.0.0.9 db"]
    assert container["CapabilityAdd"] == ["CAP_NET_ADMIN"]
    file = {"Name": "s1", "UID": "0", "GID": "0", "Mode": 292}
    assert container["Secrets"] == [{"File": file, "SecretID": "sec1", "SecretName": "s1"}]
    assert container["Configs"][0]["File"] == file | {"Name": "/etc/k", "Mode": 0o400}
    task = body["TaskTemplate"]
    assert task["Resources"] == {
        "Limits": {"NanoCPUs": 500000000},
        "Reservations": {"MemoryBytes": 64 << 20},
        "SwapBytes": 1 << 20,
        "MemorySwappiness": 0,
    }
    assert task["RestartPolicy"] == {"Condition": "none"}
    assert task["Networks"] == [{"Target": "back", "Aliases": ["w"]}]
    assert task["Placement"]["Constraints"] == ["node.role==worker"]
    assert task["Placement"]["Preferences"] == [
        {"Spread": {"SpreadDescriptor": "node.labels.zone"}}
    ]
    assert body["UpdateConfig"]["Order"] == "start-first"
    assert body["Mode"] == {"Global": {}}
    assert body["EndpointSpec"]["Ports"] == [
        {"Protocol": "udp", "PublishMode": "host", "TargetPort": 53}
    ]


def test_a_missing_secret_is_reported(sampan, engine, registry):
    engine.on("GET", "/secrets", [])
    assert sampan.refusal("service create -d --secret s1 nginx") == "secret not found: s1\n"


def test_an_image_without_registry_has_a_warning_unless_the_service_is_refused(sampan, engine):
    engine.on("GET", "/distribution/mine:latest/json", {"message": "no such host"}, 500)
    engine.on("POST", "/services/create", {"message": "no"}, 400)
    engine.on("POST", "/services/create", {"ID": "x"}, 201)
    assert sampan.refusal("service create -d mine") == "Error response from daemon: no\n"
    status, _, said = sampan("service create -d mine")
    assert said.startswith("image mine:latest could not be accessed on a registry to record\nits ")
    assert (status, engine.sent["TaskTemplate"]["ContainerSpec"]["Image"]) == (0, "mine:latest")


def test_service_update_changes_only_what_is_asked(engine, update):
    body = update("--replicas 4 --publish-add 81:81")
    assert body["Mode"] == {"Replicated": {"Replicas": 4}}
    assert body["EndpointSpec"]["Ports"][0]["PublishedPort"] == 81
    assert body["TaskTemplate"] == SERVICE["Spec"]["TaskTemplate"]
    query = engine.requests[-1].query
    assert query == {"version": "10", "registryAuthFrom": "spec", "refreshImage": "0"}


def test_service_update_adds_and_removes(update):
    environment = "--env-rm A --env-add B=3 --env-add C=4"
    body = update(f"{environment} --label-rm old --label-add new=2 --force --args \"sleep '1 2'\"")
    container = body["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["B=3", "C=4"]
    assert container["Args"] == ["sleep", "1 2"]
    assert body["Labels"] == {"new": "2"}
    assert body["TaskTemplate"]["ForceUpdate"] == 1


def test_service_scale_posts_the_number(sampan, engine):
    engine.on("GET", "/services/web", SERVICE)
    engine.on("POST", f"/services/{SERVICE['ID']}/update", {"Warnings": None})
    assert sampan("service", "scale", "-d", "web=3").out == "web scaled to 3\n"
    assert engine.sent["Mode"] == {"Replicated": {"Replicas": 3}}


def test_service_ls_prints_dockers_columns(sampan, engine):
    status = {"RunningTasks": 1, "DesiredTasks": 3, "CompletedTasks": 0}
    engine.on("GET", "/services", [SERVICE | {"ServiceStatus": status}])
    lines = sampan("service", "ls").out.splitlines()
    assert lines[0] == "ID             NAME      MODE         REPLICAS   IMAGE          PORTS"
    assert lines[1].split() == ["svc1aaaaaaaa", "web", "replicated", "1/3", "nginx:latest"]
    assert engine.requests[0].query == {"status": "true"}


def test_ports_next_to_each_other_are_joined():
    def port(number, **more):
        return {"Protocol": "tcp", "PublishedPort": number, "TargetPort": number, **more}

    ports = [port(number, PublishMode="ingress") for number in (81, 80, 90)]
    ports.append(port(99, PublishMode="host"))
    assert format_ports({"Endpoint": {"Ports": ports}}) == "*:80-81->80-81/tcp, *:90->90/tcp"


def test_job_replicas_show_the_completed_count():
    job = {
        "Spec": {"Mode": {"ReplicatedJob": {"TotalCompletions": 5}}, "TaskTemplate": {}},
        "ServiceStatus": {"RunningTasks": 1, "DesiredTasks": 1, "CompletedTasks": 2},
    }
    assert format_replicas(job) == "1/1 (2/5 completed)"


def test_service_ps_puts_older_tasks_below(sampan, engine):
    older = TASK | {"ID": "old", "CreatedAt": "2026-01-01T00:00:01Z", "DesiredState": "shutdown"}
    failed = {"State": "failed", "Err": "task: non-zero exit (1) and a long story"}
    engine.on("GET", "/services", [SERVICE])
    engine.on("GET", "/tasks", [older | {"Status": TASK["Status"] | failed}, TASK])
    engine.on("GET", f"/services/{SERVICE['ID']}", SERVICE)
    engine.on("GET", "/nodes/n1", NODE)
    lines = sampan("service", "ps", "web").out.splitlines()
    assert lines[0].split("  ")[0] == "ID"
    assert " ".join(lines[1].split()[:6]) == "tsk1aaaaaaaa web.1 nginx:latest host1 Running Running"
    assert " \\_ web.1 " in lines[2]
    assert '"task: non-zero exit (1) and a…"' in lines[2]
    assert sampan("service", "ps", "-q", "web").out == f"{TASK['ID']}\nold\n"
    assert sampan.refusal("service ps nope") == "no such service: nope\n"


PRETTY = """
ID:\t\tsvc1aaaaaaaaaaaaaaaaaaaaa
Name:\t\tweb
Labels:
 a
 b=c
Service Mode:\tReplicated
 Replicas:\t1
Placement:
 Preferences:   [spread=node.labels.x]
 Max Replicas Per Node:   4
RollbackConfig:
 Parallelism:\t1
 On failure:\tpause
 Max failure ratio: 0
 Rollback order:    stop-first
ContainerSpec:
 Image:\t\tnginx:latest
 Args:\t\tsleep 100\x20
 Init:\t\ttrue
 User: 5
Log Driver:
 Name:\t\tjson-file
 LogOpts:
  max-size:       1m

Resources:
 Limits:
  PIDs:\t\t5
Endpoint Mode:\tvip
Ports:
 PublishedPort = 9111
  Protocol = tcp
  TargetPort = 80
  PublishMode = ingress\x20
 Healthcheck:
  Interval = 0s
  Retries = 3
  StartPeriod =\t0s
  Timeout =\t2s
  Tests:
\t Test = CMD-SHELL
\t Test = a b\x20

"""


def test_service_inspect_pretty_prints_what_docker_prints(sampan, engine):
    """The text is that of Docker's client 28.2.2 for such a service."""
    service = deepcopy(SERVICE)
    port = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 9111, "PublishMode": "ingress"}
    service["Endpoint"]["Ports"] = [port]
    service["Spec"] |= {
        "Labels": {"b": "c", "a": ""},
        "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "Order": "stop-first"},
    }
    service["Spec"]["TaskTemplate"] |= {
        "ContainerSpec": {
            "Image": "nginx:latest",
            "Args": ["sleep", "100"],
            "User": "5",
            "Init": True,
            "Healthcheck": {"Test": ["CMD-SHELL", "a b"], "Retries": 3, "Timeout": 2 * 10**9},
        },
        "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
        "Resources": {"Limits": {"Pids": 5}},
        "Placement": {
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.x"}}],
            "MaxReplicas": 4,
        },
    }
    engine.on("GET", "/services/web", service)
    assert sampan("service", "inspect", "--pretty", "web").out == PRETTY
    engine.on("GET", "/services/nope", {"message": "service nope not found"}, 404)
    assert "Error: no such service: nope" in sampan("service", "inspect", "nope").err


def test_service_logs_names_the_tasks(sampan, engine):
    details = (
        "com.docker.swarm.node.id=n1,com.docker.swarm.service.id="
        f"{SERVICE['ID']},com.docker.swarm.task.id={TASK['ID']}"
    )
    engine.on("GET", "/services/web", SERVICE)
    engine.on("GET", f"/services/{SERVICE['ID']}", SERVICE)
    engine.on("GET", "/services/web/logs", encode_frame(1, f"{details} hello\n".encode()))
    engine.on("GET", "/nodes/n1", NODE)
    engine.on("GET", f"/tasks/{TASK['ID']}", TASK)
    assert sampan("service", "logs", "web").out == "web.1.tsk1aaaaaaaa@host1    | hello\n"
