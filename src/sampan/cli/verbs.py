"""The command tree, one row for each verb, without importing any command.

    words: ("module:attribute" below sampan.cli.commands, what it does, what its arguments are)

What the arguments are is for completion: a kind for each (see completion/sources.py), `-` for one
that nothing is known about; the last kind holds for all that follow. Adding a verb is one row here
plus its module. A verb of one word from `containers` or `images` is one of `container` or `image`
as well, by the same name unless `MORE` has another; `ALIASES` aren't listed in help.
"""

VERBS: dict[str, tuple[str, str, str]] = {
    "run": ("containers.run:RUN", "Create and run a new container from an image", "image files"),
    "exec": ("containers.exec:EXEC", "Execute a command in a running container", "running files"),
    "ps": ("containers.listing:LS", "List containers", "-"),
    "build": ("images.build:BUILD", "Build an image from a Dockerfile", "folders -"),
    "pull": ("images.transfer:PULL", "Download an image from a registry", "image -"),
    "push": ("images.transfer:PUSH", "Upload an image to a registry", "image -"),
    "images": ("images.listing:LS", "List images", "image -"),
    "login": ("registry.login:LOGIN", "Authenticate to a registry", "-"),
    "logout": ("registry.login:LOGOUT", "Log out from a registry", "-"),
    "search": ("registry.search:SEARCH", "Search a registry for images", "-"),
    "version": ("system.version:VERSION", "Show the version of client and engine", "-"),
    "info": ("system.info:INFO", "Display system-wide information", "-"),
    "attach": (
        "containers.attach:ATTACH",
        "Attach the terminal's input and output to a running container",
        "running -",
    ),
    "backup": ("backups:BACKUP", "Back up volumes and projects, now and on a schedule", "-"),
    "backup ls": ("backups:LS", "List backups and the results of their tests", "-"),
    "backup test": ("backups:TEST", "Restore a backup into a temporary project", "-"),
    "commit": (
        "containers.commit:COMMIT",
        "Create a new image from a container's changes",
        "container image -",
    ),
    "completion": (
        "completion:COMPLETION",
        "Print a script that completes command lines in a shell",
        "shell -",
    ),
    "compose": ("compose.main:COMPOSE", "Define and run multi-container applications", "-"),
    "convert": (
        "convert:CONVERT",
        "Convert a Compose project for Kubernetes or Amazon ECS",
        "files",
    ),
    "cp": (
        "containers.cp:CP",
        "Copy files/folders between a container and the local filesystem",
        "container:|files container:|files -",
    ),
    "create": ("containers.run:CREATE", "Create a new container", "image files"),
    "daemon": ("daemon:DAEMON", "Run the engine itself", "-"),
    "diff": (
        "containers.tree:DIFF",
        "Inspect changes to files or directories on a container's filesystem",
        "container -",
    ),
    "events": ("system.events:EVENTS", "Get real time events from the server", "-"),
    "export": (
        "containers.tree:EXPORT",
        "Export a container's filesystem as a tar archive",
        "container -",
    ),
    "history": ("images.history:HISTORY", "Show the history of an image", "image -"),
    "hub": ("hub.hub:HUB", "Run a registry with accounts", "-"),
    "import": (
        "images.load:IMPORT",
        "Import the contents from a tarball to create a filesystem image",
        "files image -",
    ),
    "inspect": (
        "inspect:INSPECT",
        "Return low-level information on any kind of object",
        "container|image|network|volume",
    ),
    "kill": ("containers.lifecycle:KILL", "Kill one or more running containers", "running"),
    "load": ("images.load:LOAD", "Load an image from a tar archive or STDIN", "-"),
    "logs": ("containers.logs:LOGS", "Fetch the logs of a container", "container -"),
    "pause": (
        "containers.lifecycle:PAUSE",
        "Pause all processes within one or more containers",
        "running",
    ),
    "port": (
        "containers.port:PORT",
        "List port mappings or a specific mapping for the container",
        "running -",
    ),
    "rename": ("containers.lifecycle:RENAME", "Rename a container", "container -"),
    "restart": ("containers.lifecycle:RESTART", "Restart one or more containers", "container"),
    "restore": ("backups:RESTORE", "Restore projects, a volume or a file", "volume -"),
    "rm": ("containers.lifecycle:RM", "Remove one or more containers", "container"),
    "rmi": ("images.tags:RM", "Remove one or more images", "image"),
    "save": (
        "images.load:SAVE",
        "Save one or more images to a tar archive (to STDOUT by default)",
        "image",
    ),
    "setup": ("setup:SETUP", "Check what this machine needs to run an engine, and install it", "-"),
    "start": ("containers.start:START", "Start one or more stopped containers", "stopped"),
    "stats": (
        "containers.stats:STATS",
        "Display a live stream of container(s) resource usage statistics",
        "running",
    ),
    "stop": ("containers.lifecycle:STOP", "Stop one or more running containers", "running"),
    "tag": (
        "images.tags:TAG",
        "Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE",
        "image image -",
    ),
    "top": ("containers.tree:TOP", "Display the running processes of a container", "running -"),
    "undo": ("volumes.trash:UNDO", "Bring back what the last command removed", "-"),
    "unpause": (
        "containers.lifecycle:UNPAUSE",
        "Unpause all processes within one or more containers",
        "running",
    ),
    "update": (
        "containers.update:UPDATE",
        "Update configuration of one or more containers",
        "container",
    ),
    "updates": ("updates:UPDATES", "List the automatic image updates, and why they wait", "-"),
    "updates hook": ("updates:HOOK", "Print the address and secret for a hub's webhook", "-"),
    "wait": (
        "containers.lifecycle:WAIT",
        "Block until containers stop, then print their exit codes",
        "container",
    ),
    "container inspect": (
        "inspect:INSPECT_CONTAINER",
        "Display detailed information on one or more containers",
        "container",
    ),
    "container prune": ("prune:CONTAINERS", "Remove all stopped containers", "-"),
    "image inspect": (
        "inspect:INSPECT_IMAGE",
        "Display detailed information on one or more images",
        "image",
    ),
    "image prune": ("prune:IMAGES", "Remove unused images", "-"),
    "manifest annotate": (
        "manifests.verbs:ANNOTATE",
        "Add additional information to a local image manifest",
        "-",
    ),
    "manifest create": (
        "manifests.verbs:CREATE",
        "Create a local manifest list for annotating and pushing to a registry",
        "-",
    ),
    "manifest inspect": (
        "manifests.verbs:INSPECT",
        "Display an image manifest, or manifest list",
        "-",
    ),
    "manifest push": ("manifests.verbs:PUSH", "Push a manifest list to a repository", "-"),
    "manifest rm": (
        "manifests.verbs:RM",
        "Delete one or more manifest lists from local storage",
        "-",
    ),
    "network connect": (
        "networks.connect:CONNECT",
        "Connect a container to a network",
        "network container -",
    ),
    "network create": ("networks.create:CREATE", "Create a network", "-"),
    "network disconnect": (
        "networks.connect:DISCONNECT",
        "Disconnect a container from a network",
        "network container -",
    ),
    "network inspect": (
        "inspect:INSPECT_NETWORK",
        "Display detailed information on one or more networks",
        "network",
    ),
    "network ls": ("networks.listing:LS", "List networks", "-"),
    "network prune": ("prune:NETWORKS", "Remove all unused networks", "-"),
    "network rm": ("networks.listing:RM", "Remove one or more networks", "network"),
    "job cancel": ("jobs:CANCEL", "Stop the run of a job that is in flight", "-"),
    "job create": ("jobs:CREATE", "Create a job, with or without a schedule", "- image files"),
    "job inspect": ("jobs:INSPECT", "Display a job or one of its runs in detail", "-"),
    "job logs": ("jobs:LOGS", "Fetch the logs of a job's run", "-"),
    "job ls": ("jobs:LS", "List jobs", "-"),
    "job pause": ("jobs:PAUSE", "Suspend the schedule of jobs", "-"),
    "job prune": ("jobs:PRUNE", "Remove idle jobs that have no schedule", "-"),
    "job rm": ("jobs:RM", "Remove one or more jobs", "-"),
    "job run": ("jobs:RUN", "Run a job now", "-"),
    "job runs": ("jobs:RUNS", "List the runs of a job", "-"),
    "job unpause": ("jobs:UNPAUSE", "Resume the schedule of jobs", "-"),
    "job wait": ("jobs:WAIT", "Wait for a job's run, and exit with its code", "-"),
    "trash empty": ("volumes.trash:EMPTY", "Delete what is in the trash for good", "-"),
    "trash ls": ("volumes.trash:LS", "List removed containers, volumes and networks", "-"),
    "trash restore": ("volumes.trash:RESTORE", "Bring something back from the trash", "-"),
    "volume clone": ("volumes.copies:CLONE", "Copy a volume to a new one", "volume -"),
    "volume create": ("volumes.verbs:CREATE", "Create a volume", "-"),
    "volume export": ("volumes.copies:EXPORT", "Write a volume to a tar archive", "volume -"),
    "volume import": ("volumes.copies:IMPORT", "Fill a volume from a tar archive", "volume files"),
    "volume inspect": (
        "inspect:INSPECT_VOLUME",
        "Display detailed information on one or more volumes",
        "volume",
    ),
    "volume ls": ("volumes.listing:LS", "List volumes", "-"),
    "volume prune": ("prune:VOLUMES", "Remove unused local volumes", "-"),
    "volume rename": ("volumes.copies:RENAME", "Rename a volume", "volume -"),
    "volume rollback": ("volumes.copies:ROLLBACK", "Return a volume to a snapshot", "volume -"),
    "volume snapshot": ("volumes.copies:SNAPSHOT", "Take, list or delete snapshots", "volume -"),
    "volume rm": ("volumes.verbs:RM", "Remove one or more volumes", "volume"),
    "volume send": (
        "volumes.verbs:SEND",
        "Copy a volume to another node of the swarm",
        "volume node",
    ),
    "buildx bake": ("buildx.bake:BAKE", "Build from a file", "-"),
    "buildx build": ("images.build:BUILD", "Build an image with BuildKit", "folders -"),
    "buildx create": ("buildx.verbs:CREATE", "Create a new name for the builder", "-"),
    "buildx du": ("buildx.usage:DU", "Show disk usage of the build cache", "-"),
    "buildx history ls": ("buildhistory.verbs:LS", "List build records", "-"),
    "buildx history export": (
        "buildhistory.export:EXPORT",
        "Export build records into a file for Docker Desktop",
        "-",
    ),
    "buildx history inspect": ("buildhistory.inspect:INSPECT", "Inspect a build record", "-"),
    "buildx history inspect attachment": (
        "buildhistory.inspect:ATTACHMENT",
        "Print an attachment of a build record",
        "-",
    ),
    "buildx history logs": (
        "buildhistory.verbs:LOGS",
        "Print the logs of a build record",
        "-",
    ),
    "buildx history rm": ("buildhistory.verbs:RM", "Remove build records", "-"),
    "buildx imagetools create": (
        "imagetools.create:CREATE",
        "Create a new image based on source images",
        "-",
    ),
    "buildx imagetools inspect": (
        "imagetools.inspect:INSPECT",
        "Show details of an image in the registry",
        "-",
    ),
    "buildx inspect": ("buildx.listing:INSPECT", "Inspect the builder in use", "-"),
    "buildx ls": ("buildx.listing:LS", "List builder instances", "-"),
    "buildx rm": ("buildx.verbs:RM", "Remove one or more builder instances", "-"),
    "buildx use": ("buildx.verbs:USE", "Set the current builder instance", "-"),
    "buildx version": ("buildx.verbs:VERSION", "Show buildx version information", "-"),
    "builder prune": ("prune:BUILD_CACHE", "Remove build cache", "-"),
    "system dial-stdio": ("system.dial:DIAL", "Join standard input and output to the engine", "-"),
    "system df": ("system.df:DF", "Show disk usage", "-"),
    "context create": ("contexts.verbs:CREATE", "Create a context", "-"),
    "context export": ("contexts.archive:EXPORT", "Export a context to a tar archive", "context"),
    "context import": ("contexts.archive:IMPORT", "Import a context from a tar file", "- files"),
    "context inspect": (
        "contexts.verbs:INSPECT",
        "Display detailed information on one or more contexts",
        "context",
    ),
    "context ls": ("contexts.listing:LS", "List contexts", "-"),
    "context rm": ("contexts.verbs:RM", "Remove one or more contexts", "context"),
    "context show": ("contexts.verbs:SHOW", "Print the name of the current context", "-"),
    "context update": ("contexts.verbs:UPDATE", "Update a context", "context -"),
    "context use": ("contexts.verbs:USE", "Set the context that is used from now on", "context -"),
    "plugin ls": ("system.plugins:LS", "List plugins", "-"),
    "system prune": ("prune:SYSTEM", "Remove unused data", "-"),
    "config create": (
        "swarmfiles.verbs:CONFIG_CREATE",
        "Create a config from a file or STDIN",
        "- files -",
    ),
    "config inspect": (
        "swarmfiles.verbs:CONFIG_INSPECT",
        "Display detailed information on one or more configs",
        "config",
    ),
    "config ls": ("swarmfiles.verbs:CONFIG_LS", "List configs", "-"),
    "config rm": ("swarmfiles.verbs:CONFIG_RM", "Remove one or more configs", "config"),
    "config rollback": (
        "swarmfiles.verbs:CONFIG_ROLLBACK",
        "Take the previous content of a config back",
        "config -",
    ),
    "config update": (
        "swarmfiles.verbs:CONFIG_UPDATE",
        "Give a config new content, also where it is in use",
        "config files -",
    ),
    "node demote": (
        "nodes.verbs:DEMOTE",
        "Demote one or more nodes from manager in the swarm",
        "node",
    ),
    "node inspect": (
        "nodes.inspect:INSPECT",
        "Display detailed information on one or more nodes",
        "node",
    ),
    "node ls": ("nodes.listing:LS", "List nodes in the swarm", "-"),
    "node promote": (
        "nodes.verbs:PROMOTE",
        "Promote one or more nodes to manager in the swarm",
        "node",
    ),
    "node ps": ("services.ps:NODE_PS", "List tasks running on one or more nodes", "node"),
    "node rm": ("nodes.verbs:RM", "Remove one or more nodes from the swarm", "node"),
    "node update": ("nodes.verbs:UPDATE", "Update a node", "node -"),
    "secret create": (
        "swarmfiles.verbs:SECRET_CREATE",
        "Create a secret from a file or STDIN as content",
        "- files -",
    ),
    "secret inspect": (
        "swarmfiles.verbs:SECRET_INSPECT",
        "Display detailed information on one or more secrets",
        "secret",
    ),
    "secret ls": ("swarmfiles.verbs:SECRET_LS", "List secrets", "-"),
    "secret rm": ("swarmfiles.verbs:SECRET_RM", "Remove one or more secrets", "secret"),
    "secret rollback": (
        "swarmfiles.verbs:SECRET_ROLLBACK",
        "Take the previous content of a secret back",
        "secret -",
    ),
    "secret update": (
        "swarmfiles.verbs:SECRET_UPDATE",
        "Give a secret new content, also where it is in use",
        "secret files -",
    ),
    "service create": ("services.verbs:CREATE", "Create a new service", "image files"),
    "service inspect": (
        "services.pretty:INSPECT",
        "Display detailed information on one or more services",
        "service",
    ),
    "service logs": ("services.logs:LOGS", "Fetch the logs of a service or task", "service|task -"),
    "service ls": ("services.listing:LS", "List services", "-"),
    "service ps": ("services.ps:PS", "List the tasks of one or more services", "service"),
    "service rebalance": (
        "services.verbs:REBALANCE",
        "Spread the tasks of services evenly over the nodes again",
        "service",
    ),
    "service rm": ("services.verbs:RM", "Remove one or more services", "service"),
    "service rollback": (
        "services.verbs:ROLLBACK",
        "Revert changes to a service's configuration",
        "service -",
    ),
    "service scale": (
        "services.verbs:SCALE",
        "Scale one or multiple replicated services",
        "service=",
    ),
    "service update": ("services.verbs:UPDATE", "Update a service", "service -"),
    "stack config": (
        "stacks.files:CONFIG",
        "Outputs the final config file, after doing merges and interpolations",
        "-",
    ),
    "stack deploy": (
        "stacks.deploy:DEPLOY",
        "Deploy a new stack or update an existing stack",
        "stack -",
    ),
    "stack ls": ("stacks.listing:LS", "List stacks", "-"),
    "stack ps": ("stacks.listing:PS", "List the tasks in the stack", "stack -"),
    "stack rm": ("stacks.removal:RM", "Remove one or more stacks", "stack"),
    "stack services": ("stacks.listing:SERVICES", "List the services in the stack", "stack -"),
    "swarm ca": ("swarm.settings:CA", "Display and rotate the root CA", "-"),
    "swarm init": ("swarm.membership:INIT", "Initialize a swarm", "-"),
    "swarm join": ("swarm.membership:JOIN", "Join a swarm as a node and/or manager", "-"),
    "swarm join-token": ("swarm.tokens:JOIN_TOKEN", "Manage join tokens", "=worker|manager -"),
    "swarm leave": ("swarm.membership:LEAVE", "Leave the swarm", "-"),
    "swarm unlock": ("swarm.membership:UNLOCK", "Unlock swarm", "-"),
    "swarm unlock-key": ("swarm.tokens:UNLOCK_KEY", "Manage the unlock key", "-"),
    "swarm update": ("swarm.settings:UPDATE", "Update the swarm", "-"),
    "hub audit": ("hub.hub:AUDIT", "Who did what on a hub, as JSON lines", "-"),
    "hub copy": (
        "hub.accounts:COPY",
        "Copies to and from other registries",
        "=add|list|log|remove|run -",
    ),
    "hub gc": ("hub.hub:GC", "Remove what no tag of the hub leads to", "-"),
    "hub logins": ("hub.hub:LOGINS", "Try a hub's mail server, OIDC and LDAP", "-"),
    "hub org": (
        "hub.accounts:ORG",
        "Organisations of a hub",
        "=add|codes|list|member|quota|remove|token -",
    ),
    "hub rules": ("hub.accounts:RULES", "Rules for tags", "=apply|immutable|list|retention -"),
    "hub user": (
        "hub.accounts:USER",
        "Accounts of a hub",
        "=add|codes-off|invite|list|passwd|quota|remove|unlink -",
    ),
    "__complete": ("completion:COMPLETE", "Print what may stand at the end of a command line", "-"),
}

# Spellings that don't follow from the verb's module.
MORE = {
    "bake": "buildx bake",
    "builder build": "build",
    "buildx prune": "builder prune",
    "container ls": "ps",
    "image ls": "images",
    "image rm": "rmi",
    "system events": "events",
    "system info": "info",
}
_OF_MODULE = {"container": "containers.", "image": "images."}
_RENAMED = ("ps", "images", "rmi")

ALIASES = {
    "buildx b": "buildx build",
    "buildx f": "buildx bake",
    "container list": "container ls",
    "container ps": "container ls",
    "container remove": "container rm",
    "image list": "image ls",
    "image remove": "image rm",
    "context list": "context ls",
    "context remove": "context rm",
    "plugin list": "plugin ls",
    "network list": "network ls",
    "network remove": "network rm",
    "volume list": "volume ls",
    "volume remove": "volume rm",
    "config list": "config ls",
    "config remove": "config rm",
    "job list": "job ls",
    "job remove": "job rm",
    "job resume": "job unpause",
    "node list": "node ls",
    "node remove": "node rm",
    "secret list": "secret ls",
    "secret remove": "secret rm",
    "service list": "service ls",
    "service remove": "service rm",
    "stack list": "stack ls",
    "stack down": "stack rm",
    "stack remove": "stack rm",
    "stack up": "stack deploy",
}

MOST_WORDS = 4  # of a spelling

GROUPS = {
    "backup": "Back up volumes and projects",
    "builder": "Manage builds",
    "buildx": "Build with BuildKit",
    "buildx history": "Look at builds that have been",
    "buildx imagetools": "Work on images in registries",
    "config": "Manage Swarm configs",
    "container": "Manage containers",
    "context": "Manage contexts: names for engines",
    "hub": "Run and manage a registry with accounts",
    "image": "Manage images",
    "job": "Manage jobs: containers that run on request or on a schedule",
    "manifest": "Manage image manifests and manifest lists",
    "network": "Manage networks",
    "node": "Manage Swarm nodes",
    "plugin": "List plugins",
    "secret": "Manage Swarm secrets",
    "service": "Manage Swarm services",
    "stack": "Manage Swarm stacks",
    "swarm": "Manage Swarm",
    "system": "Manage Sampan",
    "trash": "Manage removed containers, volumes and networks",
    "updates": "List automatic image updates, and manage their webhook",
    "volume": "Manage volumes",
}


def find_row(spelling: str) -> str:
    """Return the key in VERBS for a spelling such as "container run", or ""."""
    if spelling in VERBS:
        return spelling
    if spelling in MORE:
        return MORE[spelling]
    group, _, verb = spelling.partition(" ")
    module = _OF_MODULE.get(group)
    if module and verb in VERBS and verb not in _RENAMED and VERBS[verb][0].startswith(module):
        return verb
    return ""


def list_spellings() -> dict[str, str]:
    """Return the key in VERBS for every spelling that is a command of its own."""
    managed = (f"{group} {verb}" for group in _OF_MODULE for verb in VERBS if " " not in verb)
    found = {words: words for words in VERBS} | MORE
    return found | {words: row for words in managed if (row := find_row(words))}
