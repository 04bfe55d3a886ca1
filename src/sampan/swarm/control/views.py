"""Stored objects as clients see them (wire/swarm_views.py); pure."""

from msgspec.structs import replace

from sampan.lib.cron import CronSchedule
from sampan.lib.go import gotime
from sampan.swarm import ca
from sampan.swarm.control.lookup import describe_object
from sampan.swarm.model import (
    Cluster,
    JobStatus,
    Network,
    Node,
    NodeDescription,
    NodeTls,
    ScalingStatus,
    Service,
    ServiceEndpoint,
    Task,
    TaskStatus,
)
from sampan.swarm.orchestrator.scheduled import find_next_due
from sampan.swarm.service_labels import find_schedule
from sampan.swarm.store.tables import Tables
from sampan.wire.networks import IPAMConfig
from sampan.wire.services import DriverConfig, EndpointChoice, PlatformSpec
from sampan.wire.swarm import ObjectVersion
from sampan.wire.swarm_views import (
    AttachmentView,
    ClusterInfo,
    ContainerStatusView,
    EndpointView,
    EngineView,
    JobStatusView,
    ManagerStatusView,
    NodeDescriptionView,
    NodeStatusView,
    NodeView,
    PluginView,
    PortStatusView,
    ScalingView,
    ServiceView,
    SwarmIPAM,
    SwarmNetworkSpec,
    SwarmNetworkView,
    TaskStatusView,
    TaskView,
    TLSInfo,
    UpdateStatusView,
    VirtualIPView,
)


def view_cluster(cluster: Cluster) -> ClusterInfo:
    """Return the cluster's API view, without the spec's signing certificate and key."""
    subject, key = ca.describe_root(cluster.ca_certificate.encode())
    redacted = replace(cluster.spec.CAConfig, SigningCACert="", SigningCAKey="")
    return ClusterInfo(
        **describe_object(cluster),
        Spec=replace(cluster.spec, CAConfig=redacted, Labels=cluster.spec.Labels or {}),
        TLSInfo=TLSInfo(
            TrustRoot=cluster.ca_certificate, CertIssuerSubject=subject, CertIssuerPublicKey=key
        ),
        RootRotationInProgress=bool(cluster.next_ca_certificate),
        DefaultAddrPool=list(cluster.address_pools),
        SubnetSize=cluster.prefix_length,
        DataPathPort=cluster.data_path_port,
    )


def view_node(node: Node, manager: ManagerStatusView | None) -> NodeView:
    return NodeView(
        **describe_object(node),
        Spec=replace(node.spec, Labels=node.spec.Labels or {}),
        Description=_view_description(node.description, node.tls),
        Status=NodeStatusView(
            State=node.status.state, Message=node.status.message, Addr=node.status.addr
        ),
        ManagerStatus=manager,
    )


def _view_description(description: NodeDescription, tls: NodeTls) -> NodeDescriptionView:
    return NodeDescriptionView(
        Hostname=description.hostname,
        Platform=PlatformSpec(Architecture=description.architecture, OS=description.os),
        Resources=description.resources,
        Engine=EngineView(
            EngineVersion=description.engine_version,
            Labels=dict(description.engine_labels) or None,
            Plugins=[
                PluginView(Type=plugin.type, Name=plugin.name) for plugin in description.plugins
            ],
        ),
        TLSInfo=TLSInfo(
            TrustRoot=tls.trust_root,
            CertIssuerSubject=tls.issuer_subject,
            CertIssuerPublicKey=tls.issuer_public_key,
        ),
    )


def view_service(service: Service) -> ServiceView:
    """Return the service's API view without load and task counts.

    `Scaling` appears once the service has autoscaled; a job's next run is computed from the current
    time.
    """
    status = service.update_status
    job = service.job
    return ServiceView(
        **describe_object(service),
        Spec=service.spec,
        PreviousSpec=service.previous_spec,
        Endpoint=_view_endpoint(service.endpoint, service.spec.EndpointSpec),
        UpdateStatus=None
        if status is None
        else UpdateStatusView(
            State=status.state,
            StartedAt=_format_if_set(status.started_ns),
            CompletedAt=_format_if_set(status.completed_ns),
            Message=status.message,
        ),
        JobStatus=None if job is None else _view_job(job, find_schedule(service.spec)),
        Scaling=_view_scaling(service.scaling) if service.scaling.reason else None,
    )


def _view_scaling(scaling: ScalingStatus) -> ScalingView:
    return ScalingView(
        ChangedAt=gotime.format_ns(scaling.changed_ns),
        Before=scaling.before,
        After=scaling.after,
        Reason=scaling.reason,
    )


def _view_job(job: JobStatus, schedule: CronSchedule | None) -> JobStatusView:
    """Return the job's API status; with a schedule, also its next run from the current time."""
    next_ns = find_next_due(schedule, job, gotime.now_ns()) if schedule else None
    return JobStatusView(
        JobIteration=ObjectVersion(Index=job.iteration),
        LastExecution=_format_if_set(job.last_execution_ns),
        NextExecution=_format_if_set(next_ns),
        LastSkipped=_format_if_set(job.skipped_ns),
    )


def _view_endpoint(endpoint: ServiceEndpoint | None, spec: EndpointChoice | None) -> EndpointView:
    """Return the spec, and any allocated ports and virtual IPs; an IPv6 VIP is its own entry."""
    if endpoint is None:
        return EndpointView(Spec=spec or EndpointChoice())
    return EndpointView(
        Spec=spec or EndpointChoice(),
        Ports=list(endpoint.ports) or None,
        VirtualIPs=[
            VirtualIPView(NetworkID=ip.network_id, Addr=address)
            for ip in endpoint.virtual_ips
            for address in ((ip.addr, ip.addr6) if ip.addr6 else (ip.addr,))
        ],
    )


def view_task(tables: Tables, task: Task) -> TaskView:
    """Return the task's API view, without the default runtime "container".

    Attachments to networks that the store doesn't have are omitted.
    """
    attachments = [
        AttachmentView(Network=view_attached_network(network), Addresses=list(attachment.addresses))
        for attachment in task.networks
        if (network := tables.find(Network, attachment.network_id)) is not None
    ]
    return TaskView(
        **describe_object(task),
        Spec=replace(task.spec, Runtime="") if task.spec.Runtime == "container" else task.spec,
        ServiceID=task.service_id,
        Slot=task.api_slot,
        NodeID=task.node_id,
        Status=_view_task_status(task.status),
        DesiredState=task.desired_state.api_name,
        NetworksAttachments=attachments,
        GenericResources=list(task.generic_resources),
        JobIteration=None
        if task.job_iteration is None
        else ObjectVersion(Index=task.job_iteration),
    )


def _view_task_status(status: TaskStatus) -> TaskStatusView:
    container = status.container
    return TaskStatusView(
        Timestamp=_format_if_set(status.timestamp_ns),
        State=status.state.api_name,
        Message=status.message,
        Err=status.err,
        ContainerStatus=None
        if container is None
        else ContainerStatusView(
            ContainerID=container.container_id, PID=container.pid, ExitCode=container.exit_code
        ),
        PortStatus=PortStatusView(Ports=list(status.ports) or None),
    )


def list_driver_options(network: Network) -> dict[str, str]:
    """Return the requested options, and the VXLAN id as Docker shows it."""
    options = dict(network.options)
    if network.vni:
        options["com.docker.network.driver.overlay.vxlanid_list"] = str(network.vni)
    return options


def list_pools(network: Network) -> list[IPAMConfig]:
    """Return the subnets in use, or the requested ones while none is allocated."""
    if not network.subnets:
        return list(network.ipam.Config or ()) if network.ipam is not None else []
    requested = {pool.Subnet: pool for pool in (network.ipam.Config or ())} if network.ipam else {}
    gateways = (*network.gateways, *("" for _ in network.subnets))
    return [
        replace(
            requested.get(subnet, IPAMConfig()), Subnet=subnet, Gateway=gateway.partition("/")[0]
        )
        for subnet, gateway in zip(network.subnets, gateways, strict=False)
    ]


def view_attached_network(network: Network) -> SwarmNetworkView:
    """Return a network as a task's attachment shows it."""
    return SwarmNetworkView(
        **describe_object(network),
        Spec=SwarmNetworkSpec(
            Name=network.name,
            Labels=dict(network.labels),
            DriverConfiguration=DriverConfig(Name=network.driver),
            IPv6Enabled=network.ipv6,
            Internal=network.internal,
            Attachable=network.attachable,
            Ingress=network.ingress,
            Scope="swarm",
        ),
        DriverState=DriverConfig(Name=network.driver, Options=list_driver_options(network) or None),
        IPAMOptions=SwarmIPAM(Driver=DriverConfig(Name="default"), Configs=list_pools(network)),
    )


def _format_if_set(time_ns: int | None) -> str:
    """Format a time as RFC 3339; "" for 0 or None."""
    return gotime.format_ns(time_ns) if time_ns else ""
