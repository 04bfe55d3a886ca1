"""The meaning of each label of `lib.labels.KNOWN`, for `--help` and docs/reference/labels.md.

The table itself has the places and the values. These texts stand apart from it, because every
start of a container loads the table, and only help needs them. Keys lack the prefix `org.sampan.`.
"""

from collections.abc import Mapping

from sampan.lib.records import LightRecord


class LabelText(LightRecord, frozen=True):
    """A value to show, what the label does, and what holds without it."""

    example: str
    meaning: str
    default: str = ""


DOMAINS = {
    "domain": LabelText(
        "shop.example.com",
        "Serve the container under these names, with HTTPS. "
        "The port is by default its only exposed one, or else 80.",
    ),
    "domain.redirect": LabelText(
        "www.shop.example.com", "Redirect these names to the container's first domain."
    ),
    "domain.login": LabelText(
        "USER:HASH", "Ask for a password on all of the container's names and paths."
    ),
    "domain.protocol": LabelText(
        "h2c",
        "Speak this protocol to the container: h2c for gRPC. "
        "With https its certificate isn't checked.",
        "http",
    ),
    "domain.check": LabelText(
        "/healthz",
        "Ask this path to learn whether the site is up, and whether an update works. "
        "With false the engine asks nothing.",
    ),
}
BACKUPS = {
    "backup": LabelText("false", "Leave the container or volume out of backups if false.", "true"),
    "backup.dump": LabelText("postgres", "Save a dump of the database beside its files."),
    "backup.exclude": LabelText(
        "/media,/config/cache",
        "Leave out these paths of the container, unless another container mounts them.",
    ),
    "backup.test": LabelText(
        "false", "Don't start the container in the restore test if false.", "true"
    ),
}
AUTOMATIC_UPDATES = {
    "update": LabelText(
        "patch",
        "Keep the image up to date: digest follows the same tag (also back to an older image), "
        "patch and minor also take higher tags, and /REGEX/ the highest tag that matches.",
    ),
    "cooldown": LabelText("3d", "Install only images that this engine first saw so long ago."),
    "update-window": LabelText(
        "02:00-05:00",
        "Ask and update only in these hours of the engine's local time. "
        "It overrides the setting update-window.",
    ),
}
REPLACEMENTS = {
    "update.order": LabelText(
        "rolling",
        "Start the new container before the old one stops, or with stop-first after it. "
        "With rolling, Docker Compose's updates roll too.",
    ),
    "update.timeout": LabelText(
        "2m",
        "Give the new container this time to become ready. "
        "Unless it is set, a health check or changing data can extend it.",
        "60s",
    ),
    "update.monitor": LabelText(
        "10s", "Require a container without a health check to stay up so long.", "5s"
    ),
    "update.drain": LabelText("2m", "Wait so long for the old container's connections.", "30s"),
    "update.share-volumes": LabelText(
        "true", "Let both versions write to the same volumes at once.", "false"
    ),
    "update.snapshot": LabelText(
        "true",
        "Take snapshots of the data: with true before every update, "
        "also of dependencies and of any size; with false never.",
        "auto",
    ),
}
SAFETY = {
    "alerts": LabelText("false", "Raise no alerts for its crashes and outages if false.", "true"),
    "health-on-failure": LabelText(
        "restart", "Do this to the container when it becomes unhealthy.", "none"
    ),
    "trash": LabelText(
        "false",
        "Remove the object for good if false. "
        "A container's log lines are then neither recorded nor sent with alerts.",
        "true",
    ),
    "socket": LabelText(
        "discover",
        "Restrict the container's mount of /var/run/docker.sock: discover allows lists, inspect "
        "and events, watch also logs and stats, restart also start, stop and restart.",
    ),
}
SWARM = {
    "schedule": LabelText("0 3 * * *", "Run the service, which must be a job, at these times."),
    "schedule.timezone": LabelText("Europe/Berlin", "Read the schedule in this zone.", "UTC"),
    "schedule.overlap": LabelText("wait", "Do this if the previous run hasn't ended.", "skip"),
    "scale.min": LabelText("2", "Keep at least so many tasks.", "1"),
    "scale.max": LabelText(
        "10", "Scale up to so many tasks. It needs scale.cpu or scale.requests."
    ),
    "scale.cpu": LabelText(
        "70%", "Aim at this mean load, as a share of the CPU limit or else of one processor."
    ),
    "scale.requests": LabelText("50", "Aim at so many new TCP connections a second for each task."),
    "scale.calm": LabelText(
        "10m", "Remove tasks when fewer would have been enough for so long.", "5m"
    ),
    "rebalance": LabelText(
        "5m",
        "Spread the tasks again when a node has been back so long, one task in each such time.",
    ),
    "keep-source": LabelText("80,53/udp", "Let tasks see their clients' addresses on these ports."),
    "proxy-protocol.v1": LabelText("80", "Send version 1 of the PROXY protocol to these ports."),
    "proxy-protocol.v2": LabelText("80", "Send version 2 of the PROXY protocol to these ports."),
    "on-update": LabelText(
        "HUP", "Let `stack deploy` change the content, and say what the tasks then get."
    ),
    "send-volumes": LabelText(
        "true", "Let a worker send any volume, not only those of its moving tasks.", "false"
    ),
}
OWN_MARKS = {
    "backup.trial": LabelText("", "Mark what a restore test has made."),
    "misplaced": LabelText("", "Tell the engine of a socket label in the wrong part of a file."),
    "stand-in": LabelText("", "Name the program inside an image that stands in for a public one."),
}

TOPICS: Mapping[str, Mapping[str, LabelText]] = {
    "Domains": DOMAINS,
    "Backups": BACKUPS,
    "Automatic updates": AUTOMATIC_UPDATES,
    "How a container is replaced": REPLACEMENTS,
    "Alerts, the trash and sockets": SAFETY,
    "Swarm": SWARM,
}
TEXTS = DOMAINS | BACKUPS | AUTOMATIC_UPDATES | REPLACEMENTS | SAFETY | SWARM
