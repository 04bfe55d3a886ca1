import pytest

from sampan.errors import InvalidArgument, Unsupported
from sampan.swarm.agent.container_spec import MountedFile, get_stop_grace_s, make_create_request
from sampan.swarm.agent.templates import TemplateExpander, TemplateNotExpanded
from sampan.swarm.model import NodeDescription, ServiceEndpoint, TaskAttachment
from sampan.wire.containers import PortBinding
from sampan.wire.services import PortConfig
from simulation.objects import node, place, task

NODE = node("n1", description=NodeDescription(hostname="host1", os="linux"))


def made(**parts):
    own = {"service_id": "svc1", "service_labels": {"team": "a"}, "slot": 2, "node_id": "n1"}
    return task("task1", **own | parts)


def request(**parts):
    return make_create_request(made(**parts), NODE)


def test_a_container_has_the_swarm_labels_of_its_task():
    assert request(ContainerSpec={"Image": "x", "Labels": {"x": "y"}}).Labels == {
        "x": "y",
        "com.docker.swarm.node.id": "n1",
        "com.docker.swarm.service.id": "svc1",
        "com.docker.swarm.service.name": "web",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": "task1",
        "com.docker.swarm.task.name": "web.2.task1",
    }


@pytest.mark.parametrize(
    ("slot", "iteration", "shown"), [(2, None, "2"), (0, None, "n1"), (1, 0, "n1"), (2, 0, "1")]
)
def test_a_global_task_s_slot_is_its_node_and_those_of_a_job_count_from_0(slot, iteration, shown):
    container = made(Hostname="{{.Task.Slot}}", slot=slot, job_iteration=iteration)
    assert (container.name, make_create_request(container, NODE).Hostname) == (
        f"web.{shown}.task1",
        shown,
    )


def test_command_replaces_the_entrypoint_and_args_the_command():
    both = request(Command=["/a"], Args=["b"])
    args = request(Args=["b"])
    assert (both.Entrypoint, both.Cmd, args.Entrypoint, args.Cmd) == (["/a"], ["b"], None, ["b"])


def test_templates_know_service_node_and_task_and_nothing_else():
    created = request(
        Hostname="{{.Node.Hostname}}-{{.Task.Slot}}",
        Env=['N={{.Service.Name}} {{index .Service.Labels "team"}}', "P={{.Node.Platform.OS}}"],
        Mounts=[{"Type": "volume", "Source": "v-{{.Task.Slot}}", "Target": "/{{.Service.ID}}"}],
    )
    assert (created.Hostname, created.Env) == ("host1-2", ["N=web a", "P=linux"])
    assert [(mount.Source, mount.Target) for mount in created.HostConfig.Mounts] == [
        ("v-2", "/svc1")
    ]
    with pytest.raises(TemplateNotExpanded, match="expanding env failed"):
        request(Env=["A={{.Service.Nothing}}"])


def test_payload_templates_see_environment_and_other_payloads():
    known = {"env": {"A": "1"}, "secret": {"s": "geheim"}.get, "config": {"c": "conf"}.get}
    expand = TemplateExpander(made(), NODE).expand_payload
    text = '{{env "A"}} {{secret "s"}} {{config "c"}}'
    assert expand(text + " {{.Task.Name}}", "secret", **known) == "1 geheim conf web.2.task1"
    with pytest.raises(TemplateNotExpanded, match="secret target x not found"):
        expand('{{secret "x"}}', "secret", **known)


@pytest.mark.parametrize(("swap", "with_memory"), [(None, 0), (3, 9), (-1, -1)])
def test_limits_apply_to_the_container_and_reservations_to_the_scheduler(swap, with_memory):
    """As in Docker: a container with so small a reservation couldn't be made."""
    amounts = {"NanoCPUs": 5, "MemoryBytes": 6}
    resources = {"Limits": {**amounts, "Pids": 7}, "Reservations": amounts, "MemorySwappiness": 10}
    host = request(Resources={**resources, "SwapBytes": swap}).HostConfig
    assert (host.NanoCpus, host.Memory, host.PidsLimit, host.MemoryReservation) == (5, 6, 7, 0)
    assert (host.MemorySwap, host.MemorySwappiness) == (with_memory, 10)


def test_services_support_the_options_of_standalone_containers():
    """The members that the test on real nodes leaves out."""
    unconfined = {"Seccomp": {"Mode": "unconfined"}, "AppArmor": {"Mode": "disabled"}}
    host = request(
        CapabilityAdd=["CAP_NET_ADMIN"],
        CapabilityDrop=["CAP_CHOWN"],
        OomScoreAdj=9,
        Privileged=True,
        Hosts=["1.2.3.4 a b"],
        DNSConfig={"Nameservers": ["9.9.9.9"], "Search": ["s"], "Options": ["o"]},
        Privileges={"NoNewPrivileges": True, **unconfined},
    ).HostConfig
    assert (host.CapAdd, host.CapDrop) == (["CAP_NET_ADMIN"], ["CAP_CHOWN"])
    assert (host.OomScoreAdj, host.Privileged, host.RestartPolicy.Name) == (9, True, "")
    assert host.ExtraHosts == ["a:1.2.3.4", "b:1.2.3.4"]
    assert (host.Dns, host.DnsSearch, host.DnsOptions) == (["9.9.9.9"], ["s"], ["o"])
    assert host.SecurityOpt == [
        "no-new-privileges=true",
        "seccomp=unconfined",
        "apparmor=unconfined",
    ]


def test_devices():
    devices = request(Devices=["/a", "/a:/b", "/a:r", "/a:/b:rw"]).HostConfig.Devices
    shown = [
        f"{device.PathOnHost} {device.PathInContainer} {device.CgroupPermissions}"
        for device in devices
    ]
    assert shown == ["/a /a rwm", "/a /b rwm", "/a /a r", "/a /b rw"]
    with pytest.raises(InvalidArgument):
        request(Devices=["sda"])


def test_networks_have_the_addresses_that_were_given():
    places = place("net1", "10.0.1.5/24", aliases=("web",)), place("ing", "10.0.0.7/24")
    created = request(networks=places)
    assert (created.HostConfig.NetworkMode, request().HostConfig.NetworkMode) == ("net1", "default")
    first, second = (created.NetworkingConfig.EndpointsConfig[name] for name in ("net1", "ing"))
    assert (first.IPAMConfig.IPv4Address, second.IPAMConfig.IPv4Address) == ("10.0.1.5", "10.0.0.7")
    assert (first.MacAddress, first.Aliases) == ("02:42:0a:00:01:05", ["web"])


def test_a_node_local_network_alongside_another_network_is_an_endpoint_too():
    both = TaskAttachment(network_id="bridge"), TaskAttachment(network_id="net1")
    assert request(networks=both[:1]).NetworkingConfig.EndpointsConfig is None
    assert set(request(networks=both).NetworkingConfig.EndpointsConfig) == {"bridge", "net1"}


def test_only_host_mode_ports_are_published_by_the_container():
    ports = (
        PortConfig(Protocol="tcp", TargetPort=80, PublishedPort=8080, PublishMode="host"),
        PortConfig(Protocol="udp", TargetPort=53, PublishMode="host"),
        PortConfig(Protocol="tcp", TargetPort=443, PublishedPort=8443, PublishMode="ingress"),
    )
    created = request(endpoint=ServiceEndpoint(ports=ports))
    assert created.ExposedPorts == {"80/tcp": {}, "53/udp": {}}
    bound = {"80/tcp": [PortBinding(HostPort="8080")], "53/udp": [PortBinding(HostPort="")]}
    assert created.HostConfig.PortBindings == bound


def test_payload_files_are_bound_read_only():
    files = [MountedFile("/run/x/0", "/run/secrets/a")]
    [mount] = make_create_request(made(), NODE, files=files).HostConfig.Mounts
    assert (mount.Source, mount.Target, mount.ReadOnly) == ("/run/x/0", "/run/secrets/a", True)


def test_grace_period():
    assert [get_stop_grace_s(made(StopGracePeriod=ns)) for ns in (None, 3 * 10**9, 0)] == [10, 3, 0]


def test_other_runtimes_are_refused():
    with pytest.raises(Unsupported):
        request(ContainerSpec=None, PluginSpec={"Name": "x"})
