"""Descriptions of the labels in `lib.labels.KNOWN`, for `--help` and docs/reference/labels.md.

`KNOWN` defines where each label applies and its valid values. The descriptions are separate because
every container start loads `KNOWN`, and only help needs them. Keys omit the prefix `org.sampan.`.
"""

from collections.abc import Mapping

from sampan.lib.records import LightRecord


class LabelText(LightRecord, frozen=True):
    """A label's example value, description and default."""

    example: str
    meaning: str
    default: str = ""


DOMAINS = {
    "domain": LabelText(
        "shop.example.com",
        "Serve the container or swarm service at these domains, with HTTPS. "
        "The default port is the container's only exposed port, otherwise 80.",
    ),
    "domain.redirect": LabelText(
        "www.shop.example.com", "Redirect these domains to the container's first domain."
    ),
    "domain.login": LabelText(
        "USER:HASH", "Require basic authentication on all of the container's domains and paths."
    ),
    "domain.protocol": LabelText(
        "h2c",
        "Protocol for connections to the container. Use h2c for gRPC. "
        "With https, the container's certificate is not verified.",
        "http",
    ),
    "domain.keepalive": LabelText(
        "true",
        "Reuse connections to the container for GET and HEAD requests. "
        "This is faster, but an unanswered GET or HEAD request may be sent again.",
        "false",
    ),
    "domain.check": LabelText(
        "/healthz",
        "Probe this path to check that the site is up and that an update works. "
        "Set to false to disable the probes.",
    ),
    "domain.config": LabelText(
        "shop-caddy", "Read Caddy directives for a swarm service's domains from this config."
    ),
    "domain.certificate": LabelText(
        "shop-tls",
        "Read the PEM certificate and key for a swarm service's domains from these secrets.",
    ),
    "entry": LabelText(
        "true",
        "Choose whether a swarm node serves the domains of services. "
        "Without the label, only managers do.",
    ),
}
BACKUPS = {
    "backup": LabelText(
        "false", "Set to false to exclude the container or volume from backups.", "true"
    ),
    "backup.dump": LabelText(
        "postgres", "Back up a database dump in addition to the database's files."
    ),
    "backup.exclude": LabelText(
        "/media,/config/cache",
        "Exclude these container paths from backups, unless another container mounts them.",
    ),
    "backup.test": LabelText(
        "false", "If false, the restore test does not start the container.", "true"
    ),
}
AUTOMATIC_UPDATES = {
    "update": LabelText(
        "patch",
        "Update the image automatically: digest follows the same tag (even to an older image), "
        "patch and minor also move to higher version tags, "
        "and /REGEX/ selects the highest matching tag.",
    ),
    "cooldown": LabelText(
        "3d", "Install an image only after this much time has passed since the engine first saw it."
    ),
    "update-window": LabelText(
        "02:00-05:00",
        "Check for and install updates only during these hours (the engine's local time). "
        "Overrides the update-window setting.",
    ),
}
REPLACEMENTS = {
    "update.order": LabelText(
        "rolling",
        "Start the new container before the old one stops, or after it with stop-first. "
        "With rolling, updates made by Docker Compose are also rolling updates. "
        "The value atomic is short for rolling with on-failure=rollback.",
    ),
    "update.timeout": LabelText(
        "2m",
        "Maximum time for the new container to become ready. "
        "If the label is not set, a health check or ongoing data changes can extend the default.",
        "60s",
    ),
    "update.monitor": LabelText(
        "10s",
        "How long a container without a health check must keep running to count as ready.",
        "5s",
    ),
    "update.drain": LabelText(
        "2m", "Maximum time to wait for the old container's connections to close.", "30s"
    ),
    "update.on-failure": LabelText(
        "rollback",
        "Roll back the whole project if a service fails. With stop, finished updates remain.",
        "stop",
    ),
    "update.share-volumes": LabelText(
        "true",
        "Allow the old and new containers to write to the same volumes at the same time.",
        "false",
    ),
    "update.snapshot": LabelText(
        "true",
        "If true, snapshot the data before every update, including the data of dependencies and "
        "regardless of size. If false, never take snapshots.",
        "auto",
    ),
}
SAFETY = {
    "alerts": LabelText("false", "Set to false to disable alerts for crashes and outages.", "true"),
    "health-on-failure": LabelText(
        "restart", "Action to take when the container becomes unhealthy.", "none"
    ),
    "trash": LabelText(
        "false",
        "If false, removing the object deletes it permanently. "
        "A container's log lines are then neither recorded nor sent with alerts.",
        "true",
    ),
    "egress": LabelText(
        "api.example.com:443",
        "Block all outgoing connections except to these destinations. "
        "With audit, only record them for `sampan egress`.",
    ),
    "socket": LabelText(
        "discover",
        "Restrict the container's mount of /var/run/docker.sock: discover allows list, "
        "inspect and events; watch adds logs and stats; restart adds start, stop and restart; "
        "diagnose is watch with status, why, domains and history.",
    ),
}
SWARM = {
    "schedule": LabelText("0 3 * * *", "Run the service on this cron schedule. It must be a job."),
    "schedule.timezone": LabelText("Europe/Berlin", "Time zone of the schedule.", "UTC"),
    "schedule.overlap": LabelText(
        "wait", "Action to take if the previous run is still active.", "skip"
    ),
    "scale.min": LabelText("2", "Minimum number of tasks when autoscaling.", "1"),
    "scale.max": LabelText(
        "10", "Maximum number of tasks when autoscaling. Requires scale.cpu or scale.requests."
    ),
    "scale.cpu": LabelText(
        "70%",
        "Target average CPU usage, relative to the CPU limit, or to one CPU if there is no limit.",
    ),
    "scale.requests": LabelText(
        "50", "Target number of new TCP connections per second for each task."
    ),
    "scale.calm": LabelText(
        "10m", "Scale down only after fewer tasks would have been enough for this long.", "5m"
    ),
    "atomic": LabelText(
        "true",
        "Give tasks readiness checks and connection draining without a domain, and never replace "
        "a built image with a registry's image. An atomic stack sets this label on its services.",
        "false",
    ),
    "rebalance": LabelText(
        "5m",
        "Rebalance tasks after a node has been available again for this long, "
        "moving one task per interval.",
    ),
    "keep-source": LabelText(
        "80,53/udp", "Preserve the client's source IP address on these ports."
    ),
    "proxy-protocol.v1": LabelText("80", "Send version 1 of the PROXY protocol to these ports."),
    "proxy-protocol.v2": LabelText("80", "Send version 2 of the PROXY protocol to these ports."),
    "on-update": LabelText(
        "HUP",
        "Allow `stack deploy` to change the content, "
        "and choose whether the tasks are then signaled or restarted.",
    ),
    "send-volumes": LabelText(
        "true",
        "Allow a worker to send any volume, "
        "not only the volumes of tasks that move to another node.",
        "false",
    ),
}
INTERNAL_LABELS = {
    "backup.trial": LabelText("", "Marks objects created by a restore test."),
    "misplaced": LabelText(
        "", "Tells the engine that a socket label is in the wrong section of a file."
    ),
    "stand-in": LabelText("", "Names the program in an image that substitutes for a public image."),
}

TOPICS: Mapping[str, Mapping[str, LabelText]] = {
    "Domains": DOMAINS,
    "Backups": BACKUPS,
    "Automatic updates": AUTOMATIC_UPDATES,
    "How a container is replaced": REPLACEMENTS,
    "Alerts, the trash and sockets": SAFETY,
    "Swarm": SWARM,
}
LABEL_TEXTS = DOMAINS | BACKUPS | AUTOMATIC_UPDATES | REPLACEMENTS | SAFETY | SWARM
