"""Feature negotiation: the engine's extensions to Docker's API, which a client checks for first.

An engine ignores unknown fields and parameters, so a newer client's command could behave
differently on an older engine. Each response therefore lists the engine's features in a header, and
the command calls `Client.require` first. Add a feature name for each new route, field, parameter or
access control label. A released name keeps its meaning.
"""

HEADER = "Sampan-Features"

ROLLING_UPDATES = "rolling-updates"  # with a project's history
AUTO_UPDATES = "auto-updates"
BACKUPS = "backups"
# include, exclude, max-dump, plans; projects and paths restored.
BACKUP_SELECTION = "backup-choices"
# `backup files`, patterns in --exclude; restore --unguarded, --swarm, by date and into a directory
BACKUP_FILES = "backup-files"
DATA_ROLLBACK = "data-rollback"  # snapshots that belong to a change, and restoring them
# rollback --now and --latest-snapshot; targets that replace networks or volumes, or rename.
CHANGE_CONTROL = "change-control"
DEBUG = "debug"  # POST /sampan/debug
DOMAINS = "domains"
DOMAIN_ROUTES = "domain-routes"  # paths, protocols, redirects and logins; `domains release`
EGRESS_ALLOWLISTS = "egress"  # the label, the build argument and GET /sampan/egress
PROJECT_CHANGES = "project-changes"  # stored targets, releases and `on-failure: rollback`
PROJECT_FILES = "project-files"  # GET /sampan/files
READY_PROGRESS = "ready-progress"  # `progress` of a container's `ready`
RECORDER = "recorder"
RESTRICTED_SOCKETS = "restricted-sockets"
SERVICE_DOMAINS = "service-domains"  # entry nodes; the readiness and draining of tasks
SERVICE_LOGS = "service-logs"  # GET /sampan/logs
STACK_CHECK = "stack-check"  # POST /sampan/services/check
STACK_RELEASES = "stack-releases"  # /sampan/stacks; a leader that finishes atomic deploys
STORED_RESTORES = "stored-restores"  # a restore outlives its client; restore --abort
TRASH_REPLACE = "trash-replace"
UPDATE_PREVIEW = "update-forecast"  # a container's `forecast`, and a project's `updating`

_FEATURES_0_1 = (ROLLING_UPDATES, AUTO_UPDATES, BACKUPS)
_FEATURES_0_2 = (
    *_FEATURES_0_1,
    BACKUP_SELECTION,
    DATA_ROLLBACK,
    DOMAINS,
    RECORDER,
    RESTRICTED_SOCKETS,
    TRASH_REPLACE,
)
# The releases that send no such header, by their `Server` header.
_FEATURES_BY_SERVER_HEADER = {
    "Docker/29.10.1+sampan0.1.0 (linux)": _FEATURES_0_1,
    "Docker/29.10.1+sampan0-2-0 (linux)": _FEATURES_0_2,
}

# The features of the current version.
FEATURES = (
    *_FEATURES_0_2,
    DEBUG,
    PROJECT_CHANGES,
    CHANGE_CONTROL,
    UPDATE_PREVIEW,
    BACKUP_FILES,
    DOMAIN_ROUTES,
    EGRESS_ALLOWLISTS,
    PROJECT_FILES,
    READY_PROGRESS,
    STORED_RESTORES,
    STACK_CHECK,
    STACK_RELEASES,
    SERVICE_LOGS,
    SERVICE_DOMAINS,
)


def read_features(headers: dict[str, str]) -> frozenset[str]:
    """Return the features of the engine that sent these headers, whose names are in lower case.

    Without the feature header, recognizes releases 0.1 and 0.2 by `Server`; other engines have
    none.
    """
    header = headers.get(HEADER.lower())
    if header is None:
        return frozenset(_FEATURES_BY_SERVER_HEADER.get(headers.get("server", ""), ()))
    return frozenset(header.split(","))
