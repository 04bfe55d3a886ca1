"""The rules, on evidence that is read from real directories or written by hand."""

import os
import shutil

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import (
    Container,
    Health,
    MountPoint,
    NetworkMembership,
    RunState,
)
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.diagnosis.environment import list_host_references
from sampan.engine.diagnosis.evidence import ContainerEvidence, FileEvidence, ListeningPorts
from sampan.engine.diagnosis.files import ContainerFileReader, read_command
from sampan.engine.diagnosis.invocation import find_dropped_operator
from sampan.engine.diagnosis.peers import list_peers
from sampan.engine.diagnosis.rules import apply_rules, list_notes
from sampan.network.dns import dns
from sampan.network.dns.lookups import LookupHistory
from sampan.wire.containers import ContainerConfig, EndpointSettings, HostSettings

WEB = Container("1", "web", 0, "sha256:1", None, ContainerConfig(), HostSettings(), ("/boot",))
EXITED = Symptom(SymptomKind.EXITED, 1)
RUNNING = Symptom(SymptomKind.NONE)
MIPS_PROGRAM = b"\x7fELF\2\1".ljust(18, b"\0") + b"\x08\0"


def diagnose(symptom, container=WEB, **facts):
    evidence = ContainerEvidence(container=container, symptom=symptom, **facts)
    diagnosis = apply_rules(evidence)
    notes = "".join(f"Note: {note.Text}" for note in list_notes(evidence))
    return (diagnosis.text if diagnosis else "") + notes


@pytest.fixture
def root(tmp_path):
    (tmp_path / "root/bin").mkdir(parents=True)
    for path in ("bin/sh", "bin/env", "boot"):
        (tmp_path / "root" / path).touch(0o755)
    return tmp_path / "root"


def read_files(root, argv=WEB.argv):
    return FileEvidence(command=read_command(ContainerFileReader(root), WEB, argv))


@pytest.mark.parametrize("argv", [["/boot"], ["/bin/sh", "-c", "./boot --fast"]])
@pytest.mark.parametrize(
    ("first_line", "cause"),
    [
        ("#!/bin/sh\r\n", "Windows line endings"),
        ("#!/bin/env sh\r\n", "Windows line endings"),
        ("#!/bin/bash -e\n", "needs the interpreter /bin/bash,"),
        ("#!/bin/env python\n", "needs the interpreter python,"),
        ("#!/bin/\x1b[2J\n", "needs the interpreter /bin/?[2J,"),
    ],
)
def test_script_that_cannot_run(root, argv, first_line, cause):
    (root / "boot").write_text(first_line)
    assert cause in diagnose(EXITED, files=read_files(root, argv))


@pytest.mark.parametrize("text", ["#! /bin/sh -e\n", "#!/bin/env sh\n", "#!/bin/env -S sh -e\n"])
def test_correct_script_has_no_diagnosis(root, text):
    (root / "boot").write_text(text)
    assert not diagnose(EXITED, files=read_files(root))


def test_architecture_needs_a_foreign_program_as_well_as_the_images_platform(root):
    (root / "boot").write_text("#!/bin/sh\n")
    platform = {"unrunnable_platform": "linux/mips64le"}
    assert not diagnose(EXITED, files=read_files(root), **platform)
    (root / "bin/sh").write_bytes(MIPS_PROGRAM)
    assert "built for linux/mips64le" in diagnose(EXITED, files=read_files(root), **platform)


def test_option_after_the_image_is_not_quoted(root):
    files = read_files(root, ["--env=KEY=hunter2"])
    text = diagnose(Symptom(SymptomKind.START_FAILED, 127), files=files)
    assert "before the image name" in text
    assert "hunter2" not in text


def test_symlinks_resolve_inside_the_container(root, tmp_path):
    (tmp_path / "outside").touch()
    (tmp_path / "source").mkdir()
    targets = {"absolute": tmp_path / "outside", "relative": "../outside", "inside": "/bin/sh"}
    for name, target in targets.items():
        (tmp_path / "source" / name).symlink_to(target)
    mounts = [MountPoint("bind", "/app", str(tmp_path / "source"))]
    files = ContainerFileReader(root, mounts, mounts)
    assert [name for name in targets if files.find_mode(f"/app/{name}")] == ["inside"]


def test_fifo_is_not_opened(root):
    os.mkfifo(root / "fifo")
    with pytest.raises(OSError, match="not a regular file"):
        read_files(root, ["/fifo"])


def test_file_in_an_unmounted_volume_is_unknown_rather_than_missing(root):
    with pytest.raises(OSError, match="unknown"):
        ContainerFileReader(root, [MountPoint("volume", "/app")]).find_mode("/app/boot")


@pytest.mark.parametrize(
    ("published", "reachable", "uptime_s", "fix"),
    [
        ({8002: 5000}, {5000}, 1, "put the host port first: `-p 8002:5000`"),
        (
            {80: 8000},
            {5000},
            60,
            "it listens on port 5000; traffic is forwarded to its TCP port 80",
        ),
        ({80: 8000}, set(), 60, "it listens on no port"),
        ({}, {80}, 1, "it listens on port 80; it has no published port"),
        ({80: 8000}, set(), 1, ""),
        ({80: 80, 443: 443}, {80}, 60, ""),
        ({}, set(), 60, ""),
    ],
)
def test_published_ports(published, reachable, uptime_s, fix):
    listening = ListeningPorts(frozenset(reachable))
    text = diagnose(RUNNING, published=published, listening=listening, uptime_s=uptime_s)
    assert (fix in text) if fix else not text


def test_container_in_its_start_period_has_no_diagnosis():
    starting = replace(WEB, state=RunState(pid=1, health=Health()))
    assert not diagnose(
        RUNNING, starting, published={80: 80}, listening=ListeningPorts(), uptime_s=60
    )


def test_configuration_alone_is_a_note():
    references = list_host_references({"DB_HOST": "localhost"})
    assert diagnose(EXITED, local_references=references).startswith("Note: DB_HOST")


@pytest.mark.parametrize(
    ("variable", "value", "databases"),
    [
        ("URL", "mysql+pymysql://shop:p@ss@localhost/shop", [("localhost", 3306)]),
        ("DATASOURCE", "jdbc:postgresql://db:5433/shop", [("db", 5433)]),
        ("WORDPRESS_DB_HOST", "127.0.0.1:3306", [("127.0.0.1", 3306)]),
        ("APP_URL", "http://localhost:8000", []),
        ("MYSQL_ROOT_HOST", "localhost", []),
        ("DB_PASSWORD", "localhost", []),
        ("DATABASE_URL", "sqlite:///shop.db", []),
    ],
)
def test_database_hosts_in_the_environment(variable, value, databases):
    references = list_host_references({variable: value})
    assert [(entry.host, entry.port) for entry in references if entry.is_database] == databases


@pytest.mark.parametrize(("network", "has_dns"), [("bridge", False), ("shop", True)])
def test_names_resolve_only_on_user_defined_networks(network, has_dns):
    web = replace(WEB, networks={network: NetworkMembership("1", EndpointSettings())})
    database = replace(web, id="2", name="db")
    peers = list_peers(web, [web, database], list_host_references({"DB_HOST": "db"}))
    assert ("has no DNS" not in diagnose(EXITED, web, peers=peers)) == has_dns


def test_missing_elf_interpreter(root):
    shutil.copy("/bin/true", root / "boot")
    assert "needs the ELF interpreter /lib" in diagnose(EXITED, files=read_files(root))


@pytest.mark.parametrize(
    ("argv", "note"),
    [
        (("serve", "--port=$PORT", "pa$hunter2"), "received `$PORT` as literal text"),
        (("a", "&&", "hunter2"), "received `&&` as literal text"),
        (("/bin/sh", "-c", "['serve', 'hunter2']"), "not a valid JSON array"),
        (("serve hunter2",), "is used as one program name"),
        (("/bin/sh", "-c", '[ "$PORT" ] && serve'), ""),
    ],
)
def test_arguments_are_described_without_their_values(argv, note):
    text = diagnose(EXITED, replace(WEB, argv=argv, config=ContainerConfig(Env=["PORT=hunter2"])))
    assert (note in text) if note else not text
    assert "hunter2" not in text


@pytest.mark.parametrize(
    ("text", "operator"),
    [
        ("command: python a.py && python b.py", "&&"),
        ("command: >\n  python 'a.py'\n  | tee", "|"),
        ("db:\n  command: redis-server\nweb:\n  command: python a.py && b", "&&"),
        ("db: {command: redis-server}\nweb: {<<: *base, command: python a.py; b}", ";"),
        ("command: python a.py\n<<: *base", ""),
        ("command: python a.py  # && b", ""),
        ("# command: python a.py && b", ""),
        ("command: sh -c 'python a.py && b'", ""),
    ],
)
def test_operator_that_compose_dropped(tmp_path, text, operator):
    (tmp_path / "compose.yaml").write_text(text)
    labels = {"com.docker.compose.project.config_files": str(tmp_path / "compose.yaml")}
    web = replace(WEB, config=ContainerConfig(Cmd=["python", "a.py"], Labels=labels))
    assert find_dropped_operator(web) == operator


def test_retries_with_search_domains_are_one_lookup():
    lookups = LookupHistory()
    for name in ("dbb", "dbb.lan", "nas", "late"):
        lookups.record(dns.DnsQuestion(name, dns.A, 0), None)
    for name in ("nas.lan", "late"):
        lookups.record(dns.DnsQuestion(name, dns.A, 0), bytes(12))
    assert lookups.list_unresolved() == ["dbb"]
