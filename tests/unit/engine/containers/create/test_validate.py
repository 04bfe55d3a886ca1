import pytest

from sampan.engine.containers.create.validate import check_request, parse_extra_host
from sampan.errors import InvalidArgument
from sampan.wire.codec import convert
from sampan.wire.containers import CreateRequest

PUBLISHED = {"PortBindings": {"80/tcp": [{"HostPort": "1"}]}}
ALWAYS = {"RestartPolicy": {"Name": "always"}}
SHARING = {"NetworkMode": "container:x"}


def request(*, host=None, **config):
    return convert({"Image": "busybox", "HostConfig": host or {}, **config}, CreateRequest)


# (members of Config, members of HostConfig, part of dockerd's message)
REFUSED = [
    ({"WorkingDir": "rel"}, {}, "the working directory 'rel' is invalid"),
    ({"Env": ["=x"]}, {}, "invalid environment variable: =x"),
    ({"Env": [""]}, {}, "invalid environment variable: "),
    ({"StopSignal": "FOO"}, {}, "(?i)invalid signal: FOO"),
    ({"MacAddress": "zz"}, {}, "invalid MAC address"),
    ({"Healthcheck": {"Test": ["CMD", "x"], "Interval": 5}}, {}, "Interval in Healthcheck"),
    ({"Healthcheck": {"Test": ["CMD", "x"], "Retries": -5}}, {}, "Retries in Healthcheck"),
    ({}, {"RestartPolicy": {"Name": "zz"}}, "invalid restart policy"),
    ({}, {"AutoRemove": True, **ALWAYS}, "can't create 'AutoRemove' container with restart policy"),
    ({}, {"Isolation": "hyperv"}, 'invalid isolation "hyperv" on linux'),
    (
        {},
        {"DeviceRequests": [{"Count": -1, "Capabilities": [["tpu"]]}]},
        r'could not select device driver "" with capabilities: \[\[tpu\]\]',
    ),
    ({}, {"DeviceRequests": [{"Driver": "cdi", "Count": 1}]}, "unexpected count"),
    ({}, {"DeviceRequests": [{"Count": 1, "DeviceIDs": ["0"]}]}, "both Count and DeviceIDs"),
    ({}, {"Umask": 0o1000}, "invalid umask"),
    ({"Hostname": "h" * 65}, {}, "too long"),
    ({}, {"ExtraHosts": ["bad"]}, 'bad format for add-host: "bad"'),
    ({}, {"ExtraHosts": ["a:zzz"]}, 'invalid IP address in add-host: "zzz"'),
    ({}, {"PortBindings": {"zz": [{"HostPort": "1"}]}}, "invalid port specification"),
    ({}, {"PortBindings": {"0/tcp": [{"HostPort": "1"}]}}, "invalid port specification"),
    ({}, {"PortBindings": {"80/tcp": [{"HostPort": "zz"}]}}, 'specification: "zz"'),
    ({}, {"PortBindings": {"80/xxx": []}}, "invalid proto: xxx"),
    ({}, {"CgroupnsMode": "zz"}, "invalid cgroup namespace mode: zz"),
    ({}, {"OomScoreAdj": 5000}, "range for oom score adj"),
    ({}, {"ShmSize": -1}, "SHM size"),
    ({}, {"NetworkMode": "container:"}, "invalid container format"),
    ({}, {"PidMode": "zz"}, "invalid PID mode: zz"),
    ({}, {"Annotations": {"": "x"}}, "the empty string is not permitted as an annotation key"),
    ({}, {"Cgroup": "x"}, "invalid cgroup specification: x"),
    ({"Domainname": "d"}, {"UTSMode": "host"}, "domainname and the UTS mode"),
    ({"MacAddress": "02:00:00:00:00:01"}, {"NetworkMode": "host"}, "mac-address and the network"),
    ({}, {"UsernsMode": "zz"}, "--userns: invalid USER mode"),
    ({}, {"IpcMode": "zz"}, "invalid IPC mode"),
    ({"Hostname": "h"}, {"UTSMode": "host"}, "hostname and the UTS mode"),
    ({"Hostname": "h"}, {"NetworkMode": "container:x"}, "hostname and the network mode"),
    ({}, {"NetworkMode": "container:x", "Dns": ["1.1.1.1"]}, "dns and the network mode"),
    ({}, {"NetworkMode": "host", "Links": ["a:b"]}, "host type network"),
    ({}, SHARING | PUBLISHED, "conflicting options: port publishing and the container type"),
    ({"ExposedPorts": {"80/tcp": {}}}, SHARING, "port exposing and the container type network"),
]


@pytest.mark.parametrize(("config", "host", "message"), REFUSED)
def test_invalid_requests_are_refused_with_dockerd_messages(config, host, message):
    with pytest.raises(InvalidArgument, match=message):
        check_request(request(host=host, **config))


def test_an_empty_body_is_refused():
    with pytest.raises(InvalidArgument, match="config cannot be empty"):
        check_request(CreateRequest())


def test_addresses_must_be_valid():
    networking = {"EndpointsConfig": {"net": {"IPAMConfig": {"IPv4Address": "zz"}}}}
    with pytest.raises(InvalidArgument, match="invalid IPv4 address: zz"):
        check_request(request(NetworkingConfig=networking))


def test_ordinary_requests_pass():
    host = {
        "ExtraHosts": ["db:10.1.2.3", "gw=host-gateway", "six:[::1]"],
        "PortBindings": {"80/tcp": [{"HostPort": "8080-8090"}]},
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3},
    }
    check_request(request(WorkingDir="/w", Env=["A=b", "PASSED"], StopSignal="SIGUSR1", host=host))


@pytest.mark.parametrize(
    ("entry", "pair"),
    [
        ("a:10.0.0.1", ("a", "10.0.0.1")),
        ("a=10.0.0.1", ("a", "10.0.0.1")),
        ("a:fe80::1", ("a", "fe80::1")),
        ("a:[fe80::1]", ("a", "fe80::1")),
        ("a:host-gateway", ("a", "host-gateway")),
    ],
)
def test_extra_hosts_have_several_spellings(entry, pair):
    assert parse_extra_host(entry) == pair


def test_the_unhealthy_action_must_be_valid():
    label = "org.sampan.health-on-failure"
    for reaction in ("none", "kill", "restart", "stop"):
        check_request(request(Labels={label: reaction}))
    with pytest.raises(InvalidArgument, match=f"invalid label {label}=pray: must be of none, kill"):
        check_request(request(Labels={label: "pray"}))
