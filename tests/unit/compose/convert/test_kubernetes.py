"""Compose keys as Kubernetes says them, and what the report says of the rest."""

import base64

import pytest

from sampan.compose.convert.kubernetes import DROP_REASONS, HANDLED_KEYS, convert_to_kubernetes
from sampan.compose.convert.names import UniqueLabels, escape_dollars, make_dns_label
from sampan.compose.convert.source import load_source
from sampan.compose.load.load import LoadOptions
from sampan.compose.model.model import ComposeService


@pytest.fixture
def convert(tmp_path):
    def run(text, environment=None, **options):
        (tmp_path / "compose.yaml").write_text(text)
        settings = LoadOptions(
            working_directory=tmp_path, environment=environment or {}, project_name="shop"
        )
        manifests, report = convert_to_kubernetes(load_source(settings), **options)
        return {
            (manifest["kind"], manifest["metadata"]["name"]): manifest for manifest in manifests
        }, report

    return run


def pod_of(manifests, name="web"):
    return manifests["Deployment", name]["spec"]["template"]["spec"]


def convert_single(convert, keys):
    """A service `web` with these keys: its pod, its container, the report."""
    manifests, report = convert(f"services: {{web: {{image: a, {keys}}}}}")
    return pod_of(manifests), pod_of(manifests)["containers"][0], report


def keys_of(report, kind="dropped"):
    return {(entry.service, entry.key) for entry in report.entries if entry.kind == kind}


def test_every_handled_and_explained_key_is_a_compose_key():
    assert set(ComposeService.__fields__) >= HANDLED_KEYS | set(DROP_REASONS)
    assert not HANDLED_KEYS & set(DROP_REASONS)


def test_arguments_are_escaped_against_kubernetes_expansion(convert):
    keys = 'entrypoint: ["/e", "$$$$"], command: [echo, "$$(A)", "$$B"], environment: {C: "$$(A)"}'
    _, container, report = convert_single(convert, keys)
    assert container["command"] == ["/e", "$$$$"]
    assert container["args"] == ["echo", "$$(A)", "$B"]
    assert container["env"] == [{"name": "C", "value": "$$(A)"}]
    assert not report.entries
    assert escape_dollars("$HOME") == "$HOME"


def test_env_files_become_a_config_map_that_explicit_environment_overrides(convert, tmp_path):
    (tmp_path / "a.env").write_text("A=1\nB=2\n")
    manifests, _ = convert("services: {web: {image: a, env_file: a.env, environment: {B: own}}}")
    assert manifests["ConfigMap", "web-env"]["data"] == {"A": "1"}
    container = pod_of(manifests)["containers"][0]
    assert container["envFrom"] == [{"configMapRef": {"name": "web-env"}}]
    assert container["env"] == [{"name": "B", "value": "own"}]


def test_internal_and_published_ports_become_two_services(convert):
    manifests, report = convert(
        'services: {web: {image: a, expose: ["9"], ports: ["8000:80/udp"]}}'
    )
    inner = manifests["Service", "web"]["spec"]
    outer = manifests["Service", "web-published"]["spec"]
    assert inner["type"] == "ClusterIP"
    assert [(p["port"], p["protocol"]) for p in inner["ports"]] == [(80, "UDP"), (9, "TCP")]
    assert outer["type"] == "LoadBalancer"
    assert [(p["port"], p["targetPort"]) for p in outer["ports"]] == [(8000, 80)]
    assert outer["selector"] == inner["selector"]
    assert not report.entries


def test_node_ports_keep_the_number_where_clusters_allow_it(convert):
    manifests, report = convert(
        'services: {web: {image: a, ports: ["30080:80", "443:443"]}}', service_type="NodePort"
    )
    ports = manifests["Service", "web-published"]["spec"]["ports"]
    assert {port["port"]: port.get("nodePort") for port in ports} == {30080: 30080, 443: None}
    assert keys_of(report, "changed") == {("web", "ports.443.published")}


def test_a_loopback_port_is_never_published(convert):
    manifests, report = convert('services: {web: {image: a, ports: ["127.0.0.1:80:80"]}}')
    assert ("Service", "web-published") not in manifests
    assert keys_of(report) == {("web", "ports.80.host_ip")}


def test_a_volume_is_a_directory_of_its_claim_that_its_user_may_write_to(convert):
    """A new file system has a `lost+found`, which databases refuse, and is root's."""
    text = """
services: {db: {image: a, user: "999", volumes: [vol:/d, theirs:/e, {type: volume, source: vol,
  target: /f, volume: {subpath: x, nocopy: true}}]}}
volumes: {vol: , theirs: {external: true}}"""

    def paths(**options):
        manifests, report = convert(text, **options)
        pod = pod_of(manifests, "db")
        assert (pod["securityContext"], report.is_lossy) == ({"fsGroup": 999}, False)
        assert ("db", "volumes./d") in keys_of(report, "changed")  # isn't filled from the image
        assert ("db", "volumes./f") not in keys_of(report, "changed")
        return [mount.get("subPath") for mount in pod["containers"][0]["volumeMounts"]]

    assert paths() == ["data", None, "data/x"]
    assert paths(volumes_at_root=True) == [None, None, "x"]


def test_a_shared_volume_needs_read_write_many(convert):
    manifests, report = convert(
        "services: {a: {image: a, volumes: [vol:/d]}, b: {image: a, volumes: ['vol:/d:ro']}}\n"
        "volumes: {vol: }"
    )
    assert manifests["PersistentVolumeClaim", "vol"]["spec"]["accessModes"] == ["ReadWriteMany"]
    assert "strategy" not in manifests["Deployment", "a"]["spec"]
    mounts = pod_of(manifests, "b")["containers"][0]["volumeMounts"]
    assert mounts[0]["readOnly"] is True
    assert ("", "volumes.vol") in keys_of(report, "changed")


def test_secrets_and_configs_are_mounted_as_files(convert, tmp_path):
    (tmp_path / "s").write_bytes(b"\xff\x00")
    manifests, report = convert(
        "services: {web: {image: a, secrets: [s, t], configs: [{source: c, target: /etc/c, "
        "mode: 0440}]}}\n"
        "secrets: {s: {file: ./s}, t: {environment: T}}\nconfigs: {c: {content: hello}}",
        {"T": "token"},
    )
    assert manifests["Secret", "s"]["data"] == {"s": base64.b64encode(b"\xff\x00").decode()}
    assert manifests["Secret", "t"]["stringData"] == {"t": "token"}
    assert manifests["ConfigMap", "c"]["data"] == {"c": "hello"}
    pod = pod_of(manifests)
    paths = [(m["mountPath"], m["subPath"]) for m in pod["containers"][0]["volumeMounts"]]
    assert paths == [("/etc/c", "c"), ("/run/secrets/s", "s"), ("/run/secrets/t", "t")]
    assert pod["volumes"][0]["configMap"]["defaultMode"] == 0o440
    assert not report.is_lossy


def test_a_secret_without_content_must_be_provided_by_the_user(convert):
    manifests, report = convert(
        "services: {web: {image: a, secrets: [s, e]}}\n"
        "secrets: {s: {file: ./none}, e: {external: true, name: Their_Own}}"
    )
    assert not [name for kind, name in manifests if kind == "Secret"]
    assert keys_of(report) == {("", "secrets.s")}
    assert any("their-own must exist" in line for line in report.format_lines())


def test_a_project_file_is_embedded_and_other_paths_remain_host_paths(convert, tmp_path):
    (tmp_path / "init.sql").write_text("select 1;")
    manifests, report = convert(
        'services: {db: {image: a, volumes: ["./init.sql:/i.sql:ro", "/etc/hostname:/h:ro"]}}'
    )
    assert manifests["ConfigMap", "db-init-sql"]["data"] == {"init.sql": "select 1;"}
    volumes = pod_of(manifests, "db")["volumes"]
    assert volumes[1]["hostPath"]["path"] == "/etc/hostname"
    assert keys_of(report, "changed") == {("db", "volumes./i.sql"), ("db", "volumes./h")}


def test_a_tmpfs_keeps_its_size(convert):
    pod, _, _ = convert_single(convert, 'tmpfs: ["/run:size=1g"]')
    assert pod["volumes"][0]["emptyDir"] == {"medium": "Memory", "sizeLimit": "1Gi"}


def test_a_health_check_becomes_three_probes(convert):
    times = "interval: 10s, timeout: 1500ms, retries: 4, start_period: 1m"
    keys = f"healthcheck: {{test: curl x, {times}}}"
    _, container, report = convert_single(convert, keys)
    command = {"command": ["/bin/sh", "-c", "curl x"]}
    steady = {"exec": command, "periodSeconds": 10, "timeoutSeconds": 2, "failureThreshold": 4}
    assert container["readinessProbe"] == container["livenessProbe"] == steady
    assert container["startupProbe"] == steady | {"periodSeconds": 5, "failureThreshold": 16}
    assert keys_of(report, "changed") == {("web", "healthcheck")}


def test_updates(convert):
    def strategy(update):
        manifests, _ = convert(
            f"services: {{web: {{image: a, deploy: {{replicas: 3, update_config: {update}}}}}}}"
        )
        return manifests["Deployment", "web"]["spec"]

    first = strategy("{parallelism: 2, order: start-first, delay: 10s}")
    assert first["strategy"]["rollingUpdate"] == {"maxSurge": 2, "maxUnavailable": 0}
    assert first["minReadySeconds"] == 10
    assert first["replicas"] == 3
    assert strategy("{}")["strategy"]["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": 1}
    every = strategy("{parallelism: 0}")["strategy"]["rollingUpdate"]
    assert every == {"maxSurge": 0, "maxUnavailable": "100%"}


def test_a_run_to_completion_service_becomes_a_job(convert):
    manifests, report = convert(
        "services:\n"
        "  once: {image: a, restart: 'no'}\n"
        "  migrate: {image: a, restart: on-failure}\n"
        "  web: {image: a, depends_on: {migrate: {condition: service_completed_successfully}}}\n"
        "  agent: {image: a, deploy: {mode: global}}\n"
    )
    once = manifests["Job", "once"]["spec"]
    migrate = manifests["Job", "migrate"]["spec"]
    assert (once["backoffLimit"], once["template"]["spec"]["restartPolicy"]) == (0, "Never")
    assert migrate["template"]["spec"]["restartPolicy"] == "OnFailure"
    assert ("Deployment", "web") in manifests
    assert "replicas" not in manifests["DaemonSet", "agent"]["spec"]
    assert keys_of(report) == {("web", "depends_on.migrate")}


def test_limits_and_requests(convert):
    limits = "{cpus: '1.5', memory: 512M}"
    reservations = "{cpus: '0.25', memory: 1000b}"
    _, container, report = convert_single(
        convert, f"deploy: {{resources: {{limits: {limits}, reservations: {reservations}}}}}"
    )
    assert container["resources"] == {
        "limits": {"cpu": "1500m", "memory": "512Mi"},
        "requests": {"cpu": "250m", "memory": "1000"},
    }
    assert not report.entries


def test_security(convert):
    keys = (
        'user: "1000:1001", cap_add: [CAP_NET_ADMIN], cap_drop: [ALL], read_only: true, '
        "security_opt: [no-new-privileges:true, seccomp:unconfined, what:ever], group_add: [5]"
    )
    pod, container, report = convert_single(convert, keys)
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "capabilities": {"add": ["NET_ADMIN"], "drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
        "runAsGroup": 1001,
        "runAsUser": 1000,
        "seccompProfile": {"type": "Unconfined"},
    }
    assert pod["securityContext"] == {"supplementalGroups": [5]}
    assert keys_of(report) == {("web", "security_opt")}


def test_a_user_by_name_is_reported(convert):
    _, container, report = convert_single(convert, "user: nobody")
    assert "securityContext" not in container
    assert keys_of(report) == {("web", "user")}


def test_placement(convert):
    pod, _, report = convert_single(
        convert,
        "platform: linux/arm64, deploy: {placement: {constraints: "
        "[node.labels.disk == ssd, node.hostname != n1, node.role == manager]}}",
    )
    platform = {"kubernetes.io/os": "linux", "kubernetes.io/arch": "arm64"}
    assert pod["nodeSelector"] == platform | {"disk": "ssd"}
    required = pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    (term,) = required["nodeSelectorTerms"]
    assert term["matchExpressions"] == [
        {"key": "kubernetes.io/hostname", "operator": "NotIn", "values": ["n1"]}
    ]
    assert keys_of(report) == {("web", "deploy.placement.constraints")}


def test_names_become_dns_labels_and_remain_distinct(convert):
    manifests, report = convert("services: {My_App: {image: a}, my.app: {image: a}}")
    assert {name for kind, name in manifests if kind == "Deployment"} == {"my-app", "my-app-2"}
    assert len(keys_of(report, "changed")) == 2
    assert make_dns_label("9lives") == "x-9lives"
    assert len(make_dns_label("a" * 100)) <= 63
    names = UniqueLabels()
    assert [names.allocate("a"), names.allocate("a"), names.allocate("A")] == ["a", "a", "a-2"]


def test_aliases_are_services_too(convert):
    manifests, report = convert(
        "services: {db: {image: a, networks: {default: {aliases: [store, web, Bad_]}}}, "
        "web: {image: a}}"
    )
    alias = manifests["Service", "store"]["spec"]
    own = manifests["Service", "db"]["spec"]
    assert alias["selector"] == own["selector"]
    assert manifests["Service", "web"]["spec"]["selector"] != own["selector"]
    dropped = {("db", "networks.aliases.web"), ("db", "networks.aliases.Bad_")}
    assert keys_of(report) == dropped


def test_labels_with_invalid_keys_are_reported(convert):
    assert keys_of(convert_single(convert, "labels: {a.b/c: d, 'no key': x}")[2]) == {
        ("web", "labels.no key")
    }


@pytest.mark.parametrize(
    "keys", ["ulimits: {nproc: 5}", "cgroup: host", "init: true", "mac_address: aa:bb", "uts: host"]
)
def test_nothing_is_lost_silently(convert, keys):
    _, _, report = convert_single(convert, keys)
    assert keys_of(report) == {("web", keys.partition(":")[0])}
