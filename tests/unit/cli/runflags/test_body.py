import re
import shlex

import pytest

from sampan.cli.runflags.body import make_body
from sampan.cli.runflags.table import CONTAINER_FLAGS
from sampan.errors import InvalidArgument
from sampan.lib.text.flags import FlagError, parse


def body(line="", **proxies):
    flags, rest = parse(CONTAINER_FLAGS, [*shlex.split(line), "busybox"], interspersed=False)
    return make_body(flags, rest, proxies)


@pytest.mark.parametrize(
    ("line", "members"),
    [
        ("", {"AttachStdout": True, "Cmd": None, "Env": None, "NetworkMode": "default"}),
        ("", {"RestartPolicy": {"Name": "no", "MaximumRetryCount": 0}, "MemorySwappiness": -1}),
        ("-a stderr", {"AttachStdin": False, "AttachStdout": False, "AttachStderr": True}),
        ("--entrypoint ''", {"Entrypoint": [""]}),
        ("--entrypoint x", {"Entrypoint": ["x"]}),
        ("--cap-add net_admin --cap-add CAP_CHOWN", {"CapAdd": ["CAP_CHOWN", "CAP_NET_ADMIN"]}),
        ("--cap-drop all", {"CapDrop": ["ALL"]}),
        ("--dns-opt a --dns-option b", {"DnsOptions": ["a", "b"]}),
        ("--network host", {"NetworkingConfig": {"EndpointsConfig": {}}}),
        ("--security-opt systempaths=unconfined", {"MaskedPaths": []}),
        ("--tmpfs /t:size=1m -v /data", {"Tmpfs": {"/t": "size=1m"}, "Volumes": {"/data": {}}}),
        (
            "--health-cmd x --health-interval 1s --health-retries 3",
            {"Healthcheck": {"Test": ["CMD-SHELL", "x"], "Interval": 10**9, "Retries": 3}},
        ),
    ],
)
def test_flags_become_the_fields_that_docker_sends(line, members):
    made = body(line)
    assert {name: (made | made["HostConfig"])[name] for name in members} == members


@pytest.mark.parametrize(
    ("spec", "ports", "bindings"),
    [
        ("127.0.0.1::53/udp", ["53/udp"], [("127.0.0.1", "")]),
        ("80-81:90-91", ["90/tcp", "91/tcp"], [("", "80"), ("", "81")]),
        ("5000-5010:80", ["80/tcp"], [("", "5000-5010")]),
        ("published=8080,target=80,protocol=udp", ["80/udp"], [("", "8080")]),
    ],
)
def test_published_ports(spec, ports, bindings):
    document = body(f"-p {spec}")
    assert list(document["ExposedPorts"]) == ports
    actual = document["HostConfig"]["PortBindings"]
    assert [(b["HostIp"], b["HostPort"]) for port in ports for b in actual[port]] == bindings


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("-p 80:80/xxx", "invalid proto: xxx"),
        ("--expose x", "invalid range format for --expose: x"),
        ("-v ''", "invalid empty volume spec"),
        ("--device a:b:c:d", "bad format for path: a:b:c:d"),
        ("--device /dev/null:/x:zz", "bad mode specified: zz"),
        ("--restart on-failure:x", "maximum retry count must be an integer"),
        ("--rm --restart always", "cannot specify both --restart and --rm"),
        ("--health-cmd x --no-healthcheck", "--no-healthcheck conflicts"),
        ("--pid x", "--pid: invalid PID mode"),
        ("--security-opt x", 'Invalid --security-opt: "x"'),
        ("--network-alias x", "only supported for user-defined networks"),
        ("--network a --network host", "cannot attach both user-defined"),
        ("--memory-swappiness 101", "Valid memory swappiness range is 0-100"),
        ("--env-file /nosuch", "open /nosuch: no such file or directory"),
        ("--mac-address zz", "zz is not a valid mac address"),
        ("--log-driver none --log-opt a=b", "invalid logging opts for driver none"),
    ],
)
def test_combinations_that_are_refused(line, message):
    with pytest.raises(InvalidArgument, match=re.escape(message)):
        body(line)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--mount type=bind,src=/x", "target is required"),
        ("--mount bogus", "invalid field 'bogus' must be a key=value pair"),
        ("--mount bogus=1,dst=/x", "unexpected key 'bogus' in 'bogus=1'"),
        ("--mount type=tmpfs,dst=/x,tmpfs-size=zz", "invalid value for tmpfs-size: zz"),
        ("--mount dst=/x,bind-propagation=slave", "cannot mix 'bind-"),
        ("--ulimit nofile=9:3", "soft limit must be less than or equal to hard limit: 9 > 3"),
        ("--ulimit bad=9", "invalid ulimit type: bad"),
        ("--link a:b:c", "bad format for links: a:b:c"),
        ("--label ''", "invalid label '': empty name"),
        ("-e =x", "invalid environment variable: =x"),
        ("--add-host x:999", 'invalid IP address in add-host: "999"'),
        ("-a foo", "valid streams are STDIN, STDOUT and STDERR"),
        ("--sysctl kernel.panic=1", "sysctl 'kernel.panic=1' is not allowed"),
        ("--device-read-bps x", "bad format: x"),
        ("--gpus all,count=1", "'count' can be specified only once"),
        ("--umask 8", "an octal number"),
    ],
)
def test_values_that_are_refused_name_the_flag(line, message):
    with pytest.raises(FlagError, match=re.escape(message)):
        body(line)


def test_binds_and_mounts(tmp_path, write):
    mount = "type=bind,src=/a,dst=/m,readonly,bind-recursive=disabled"
    config = body(f"-v /data -v /a:/b:ro -v ./rel:/c --mount {mount}")["HostConfig"]
    assert config["Binds"] == ["/a:/b:ro", f"{tmp_path}/rel:/c"]
    plain = {"Type": "bind", "Source": "/a", "Target": "/m", "ReadOnly": True}
    assert config["Mounts"] == [plain | {"BindOptions": {"NonRecursive": True}}]


def test_environment_from_files_flags_and_the_client_environment(write, monkeypatch):
    monkeypatch.setenv("PASSED", "two")
    monkeypatch.delenv("UNSET", raising=False)
    write("vars", "\ufeffFROM_FILE=one\nPASSED\nUNSET\n# note\n\n")
    environment = body("--env-file vars -e A=b -e UNSET -e PASSED")["Env"]
    assert environment == ["FROM_FILE=one", "PASSED=two", "A=b", "UNSET", "PASSED=two"]


def test_labels_from_files_and_flags(write):
    write("labels", "a=file\nb=1\n")
    labels = body("--label-file labels -l a=flag -l bare")["Labels"]
    assert labels == {"a": "flag", "b": "1", "bare": ""}


def test_networks_keep_their_order_and_endpoint_flags_apply_to_the_first():
    networks = "--net n1 --network name=n2,alias=x,ip=1.2.3.4"
    made = body(f"{networks} --network-alias y --ip 4.3.2.1 --link a:b")
    endpoints = made["NetworkingConfig"]["EndpointsConfig"]
    assert list(endpoints) == ["n1", "n2"]
    assert (endpoints["n1"]["Aliases"], endpoints["n1"]["Links"]) == (["y"], ["a:b"])
    assert endpoints["n1"]["IPAMConfig"] == {"IPv4Address": "4.3.2.1"}
    assert endpoints["n2"]["IPAMConfig"] == {"IPv4Address": "1.2.3.4"}
    assert list(body()["NetworkingConfig"]["EndpointsConfig"]) == ["default"]


def test_seccomp_profiles_travel_with_the_request(write):
    write("p.json", '{ "defaultAction": "SCMP_ACT_ALLOW" }')
    options = body("--security-opt seccomp=p.json")["HostConfig"]["SecurityOpt"]
    assert options == ['seccomp={"defaultAction":"SCMP_ACT_ALLOW"}']


def test_proxy_settings_fill_unset_environment_variables():
    made = body("-e HTTP_PROXY=mine", HTTP_PROXY="x", NO_PROXY="y")
    assert made["Env"] == ["HTTP_PROXY=mine", "NO_PROXY=y"]


def test_an_incomplete_basic_auth_label_in_a_label_file_is_refused(write):
    write("labels", "org.sampan.domain=example.com\norg.sampan.domain.login\n")
    with pytest.raises(InvalidArgument, match="line 2 protects nothing"):
        body("--label-file labels")


def test_the_last_value_of_a_label_wins(write):
    write("labels", "a=write\n")
    assert body("--label-file labels -l a=read -l b=2 -l b=1")["Labels"] == {"a": "read", "b": "1"}


def test_a_label_file_takes_nothing_from_the_environment(write, monkeypatch):
    monkeypatch.setenv("TOKEN", "secret")
    write("labels", "TOKEN\na=1\n")
    assert body("--label-file labels")["Labels"] == {"a": "1"}
