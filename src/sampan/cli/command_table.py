"""The command table, with one row per subcommand. This module imports no command.

Row format: `name | module:attribute | argument kinds | summary`. Modules are relative to
sampan.cli.commands.

Shell completion uses the argument kinds (see completion/sources.py). `-` means unknown, and the
last kind applies to all remaining arguments. To add a subcommand, add a row and its module.

A single-word command from `containers` or `images` is also a subcommand of `container` or `image`,
under the same name unless `EXTRA_NAMES` renames it. `ALIASES` are not listed as commands in help.
"""

# A string, so that startup parses only the row that it needs.
COMMAND_TABLE = """
run | containers.run:RUN | image files | Create and run a new container from an image
exec | containers.exec:EXEC | running files | Execute a command in a running container
ps | containers.listing:LS | - | List containers
build | images.build:BUILD | folders - | Build an image from a Dockerfile
pull | images.transfer:PULL | image - | Download an image from a registry
push | images.transfer:PUSH | image - | Upload an image to a registry
images | images.listing:LS | image - | List images
login | registry.login:LOGIN | - | Authenticate to a registry
logout | registry.login:LOGOUT | - | Log out from a registry
search | registry.search:SEARCH | - | Search a registry for images
version | system.version:VERSION | - | Show the version of client and engine
info | system.info:INFO | - | Display system-wide information
alerts add | recorder.alerts:ADD | - | Send alerts to a URL
alerts dismiss | recorder.alerts:DISMISS | problem - | Dismiss a problem until it happens again
alerts ls | recorder.alerts:LS | - | List alert receivers
alerts rm | recorder.alerts:RM | receiver | Remove alert receivers
alerts test | recorder.alerts:TEST | receiver - | Send a test message to the receivers
attach | containers.attach:ATTACH | running - | \
    Attach the terminal's input and output to a running container
backup | backups:BACKUP | - | Back up volumes and projects, now and on a schedule
backup files | backups:FILES | volume - | List the volumes, directories and files in a backup
backup ls | backups:LS | - | List backups and the results of their tests
backup test | backups:TEST | - | Restore a backup into a temporary project
commit | containers.commit:COMMIT | container image - | \
    Create a new image from a container's changes
completion | completion:COMPLETION | shell - | \
    Generate a shell completion script
compose | compose.main:COMPOSE | - | Define and run multi-container applications
convert | convert:CONVERT | files | Convert a Compose project for Kubernetes or Amazon ECS
cp | containers.cp:CP | container:|files container:|files - | \
    Copy files/directories between a container and the local filesystem
create | containers.run:CREATE | image files | Create a new container
daemon | daemon:DAEMON | - | Run the engine daemon
dashboard | recorder.dashboard:DASHBOARD | - | Show status, metrics, logs and backups in a browser
debug | containers.debug:DEBUG | container files | \
    Open a shell with BusyBox tools in a running or stopped container
diff | containers.tree:DIFF | container - | \
    Inspect changes to files or directories on a container's filesystem
domains | system.domains:DOMAINS | - | List domains, their containers and certificates
domains password | system.domains:PASSWORD | - | Print a basic authentication label for a domain
domains release | system.domains:RELEASE | - | Unblock a protected path whose container is gone
events | system.events:EVENTS | - | Get real time events from the server
export | containers.tree:EXPORT | container - | Export a container's filesystem as a tar archive
history | images.history:HISTORY | image - | Show the history of an image
hub | hub:HUB | - | Run a registry with accounts
import | images.load:IMPORT | files image - | \
    Import the contents from a tarball to create a filesystem image
inspect | inspect:INSPECT | container|image|network|volume | \
    Return low-level information on any kind of object
kill | containers.lifecycle:KILL | running | Kill one or more running containers
load | images.load:LOAD | - | Load an image from a tar archive or STDIN
logs | containers.logs:LOGS | container - | Fetch the logs of a container
pause | containers.lifecycle:PAUSE | running | Pause all processes within one or more containers
port | containers.port:PORT | running - | List port mappings or a specific mapping for the container
rename | containers.lifecycle:RENAME | container - | Rename a container
restart | containers.lifecycle:RESTART | container | Restart one or more containers
restore | backups:RESTORE | volume - | Restore projects, a volume or a file
rm | containers.lifecycle:RM | container | Remove one or more containers
rmi | images.tags:RM | image | Remove one or more images
save | images.load:SAVE | image | Save one or more images to a tar archive (to STDOUT by default)
setup | setup:SETUP | - | Check what this machine needs to run an engine, and install it
start | containers.start:START | stopped | Start one or more stopped containers
stats | containers.stats:STATS | running | \
    Display a live stream of container(s) resource usage statistics
status | recorder.status:STATUS | - | Show current problems and the last 24 hours' events
stop | containers.lifecycle:STOP | running | Stop one or more running containers
tag | images.tags:TAG | image image - | Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE
top | containers.tree:TOP | running - | Display the running processes of a container
undo | volumes.trash:UNDO | - | Restore what the last command removed
unpause | containers.lifecycle:UNPAUSE | running | \
    Unpause all processes within one or more containers
update | containers.update:UPDATE | container | Update configuration of one or more containers
updates | updates:UPDATES | - | List automatic image updates and their status
updates hook | updates:HOOK | - | Print the address and secret for a hub's webhook
updates rollback | updates:ROLLBACK | container - | \
    Undo a container's last update, and skip that release
wait | containers.lifecycle:WAIT | container | \
    Block until containers stop, then print their exit codes
egress | recorder.egress:EGRESS_COMMAND | container - | List the outgoing connections of a service
why | recorder.status:WHY | container|project|problem - | \
    Explain what happened to a container or service, and why
container inspect | inspect:INSPECT_CONTAINER | container | \
    Display detailed information on one or more containers
container prune | prune:CONTAINERS | - | Remove all stopped containers
image inspect | inspect:INSPECT_IMAGE | image | Display detailed information on one or more images
image prune | prune:IMAGES | - | Remove unused images
manifest annotate | manifests.subcommands:ANNOTATE | - | \
    Add additional information to a local image manifest
manifest create | manifests.subcommands:CREATE | - | \
    Create a local manifest list for annotating and pushing to a registry
manifest inspect | manifests.subcommands:INSPECT | - | Display an image manifest, or manifest list
manifest push | manifests.subcommands:PUSH | - | Push a manifest list to a repository
manifest rm | manifests.subcommands:RM | - | Delete one or more manifest lists from local storage
network connect | networks.connect:CONNECT | network container - | Connect a container to a network
network create | networks.create:CREATE | - | Create a network
network disconnect | networks.connect:DISCONNECT | network container - | \
    Disconnect a container from a network
network inspect | inspect:INSPECT_NETWORK | network | \
    Display detailed information on one or more networks
network ls | networks.listing:LS | - | List networks
network prune | prune:NETWORKS | - | Remove all unused networks
network rm | networks.listing:RM | network | Remove one or more networks
job cancel | jobs:CANCEL | job | Cancel a job's current run
job create | jobs:CREATE | - image files | Create a job, with or without a schedule
job inspect | jobs:INSPECT | job - | Display a job or one of its runs in detail
job logs | jobs:LOGS | job - | Fetch the logs of a job's run
job ls | jobs:LS | - | List jobs
job pause | jobs:PAUSE | job | Suspend the schedule of jobs
job prune | jobs:PRUNE | - | Remove idle jobs that have no schedule
job rm | jobs:RM | job | Remove one or more jobs
job run | jobs:RUN | job - | Run a job now
job runs | jobs:RUNS | job - | List the runs of a job
job unpause | jobs:UNPAUSE | job | Resume the schedule of jobs
job wait | jobs:WAIT | job - | Wait for a job's run, and exit with its code
socket create | system.sockets:CREATE | - | Create a restricted API socket for a host process
socket ls | system.sockets:LS | - | List restricted sockets
socket rm | system.sockets:RM | socket | Remove restricted sockets
trash empty | volumes.trash:EMPTY | trash | Permanently delete objects in the trash
trash ls | volumes.trash:LS | - | List removed containers, volumes and networks
trash restore | volumes.trash:RESTORE | trash | Restore objects from the trash
volume clone | volumes.copies:CLONE | volume - | Copy a volume to a new one
volume create | volumes.subcommands:CREATE | - | Create a volume
volume export | volumes.copies:EXPORT | volume - | Export a volume to a tar archive
volume import | volumes.copies:IMPORT | volume files | Import a volume from a tar archive
volume inspect | inspect:INSPECT_VOLUME | volume | \
    Display detailed information on one or more volumes
volume ls | volumes.listing:LS | - | List volumes
volume prune | prune:VOLUMES | - | Remove unused local volumes
volume rename | volumes.copies:RENAME | volume - | Rename a volume
volume rollback | volumes.copies:ROLLBACK | volume - | Roll a volume back to a snapshot
volume snapshot | volumes.copies:SNAPSHOT | volume - | Take, list or delete snapshots
volume rm | volumes.subcommands:RM | volume | Remove one or more volumes
volume send | volumes.subcommands:SEND | volume node | Copy a volume to another node of the swarm
buildx bake | buildx.bake:BAKE | - | Build from a file
buildx build | images.build:BUILD | folders - | Build an image with BuildKit
buildx create | buildx.subcommands:CREATE | - | Create a new name for the builder
buildx du | buildx.usage:DU | - | Show disk usage of the build cache
buildx history ls | buildhistory.subcommands:LS | - | List build records
buildx history export | buildhistory.export:EXPORT | - | \
    Export build records into a file for Docker Desktop
buildx history inspect | buildhistory.inspect:INSPECT | - | Inspect a build record
buildx history inspect attachment | buildhistory.inspect:ATTACHMENT | - | \
    Print an attachment of a build record
buildx history logs | buildhistory.subcommands:LOGS | - | Print the logs of a build record
buildx history rm | buildhistory.subcommands:RM | - | Remove build records
buildx imagetools create | imagetools.create:CREATE | - | Create a new image based on source images
buildx imagetools inspect | imagetools.inspect:INSPECT | - | \
    Show details of an image in the registry
buildx inspect | buildx.listing:INSPECT | - | Inspect the builder in use
buildx ls | buildx.listing:LS | - | List builder instances
buildx rm | buildx.subcommands:RM | - | Remove one or more builder instances
buildx use | buildx.subcommands:USE | - | Set the current builder instance
buildx version | buildx.subcommands:VERSION | - | Show buildx version information
builder prune | prune:BUILD_CACHE | - | Remove build cache
system dial-stdio | system.dial:DIAL | - | Proxy standard input and output to the engine
system df | system.df:DF | - | Show disk usage
context create | contexts.subcommands:CREATE | - | Create a context
context export | contexts.archive:EXPORT | context | Export a context to a tar archive
context import | contexts.archive:IMPORT | - files | Import a context from a tar file
context inspect | contexts.subcommands:INSPECT | context | \
    Display detailed information on one or more contexts
context ls | contexts.listing:LS | - | List contexts
context rm | contexts.subcommands:RM | context | Remove one or more contexts
context show | contexts.subcommands:SHOW | - | Print the name of the current context
context update | contexts.subcommands:UPDATE | context - | Update a context
context use | contexts.subcommands:USE | context - | Set the current context
plugin ls | system.plugins:LS | - | List plugins
system prune | prune:SYSTEM | - | Remove unused data
config create | swarmfiles.subcommands:CONFIG_CREATE | - files - | \
    Create a config from a file or STDIN
config inspect | swarmfiles.subcommands:CONFIG_INSPECT | config | \
    Display detailed information on one or more configs
config ls | swarmfiles.subcommands:CONFIG_LS | - | List configs
config rm | swarmfiles.subcommands:CONFIG_RM | config | Remove one or more configs
config rollback | swarmfiles.subcommands:CONFIG_ROLLBACK | config - | \
    Restore the previous content of a config
config update | swarmfiles.subcommands:CONFIG_UPDATE | config files - | \
    Update the content of a config, even while it is in use
node demote | nodes.subcommands:DEMOTE | node | Demote one or more nodes from manager in the swarm
node inspect | nodes.inspect:INSPECT | node | Display detailed information on one or more nodes
node ls | nodes.listing:LS | - | List nodes in the swarm
node promote | nodes.subcommands:PROMOTE | node | Promote one or more nodes to manager in the swarm
node ps | services.ps:NODE_PS | node | List tasks running on one or more nodes
node rm | nodes.subcommands:RM | node | Remove one or more nodes from the swarm
node update | nodes.subcommands:UPDATE | node - | Update a node
secret create | swarmfiles.subcommands:SECRET_CREATE | - files - | \
    Create a secret from a file or STDIN as content
secret inspect | swarmfiles.subcommands:SECRET_INSPECT | secret | \
    Display detailed information on one or more secrets
secret ls | swarmfiles.subcommands:SECRET_LS | - | List secrets
secret rm | swarmfiles.subcommands:SECRET_RM | secret | Remove one or more secrets
secret rollback | swarmfiles.subcommands:SECRET_ROLLBACK | secret - | \
    Restore the previous content of a secret
secret update | swarmfiles.subcommands:SECRET_UPDATE | secret files - | \
    Update the content of a secret, even while it is in use
service create | services.subcommands:CREATE | image files | Create a new service
service inspect | services.pretty:INSPECT | service | \
    Display detailed information on one or more services
service logs | services.logs:LOGS | service|task - | Fetch the logs of a service or task
service ls | services.listing:LS | - | List services
service ps | services.ps:PS | service | List the tasks of one or more services
service rebalance | services.subcommands:REBALANCE | service | \
    Redistribute service tasks evenly across the nodes
service rm | services.subcommands:RM | service | Remove one or more services
service rollback | services.subcommands:ROLLBACK | service - | \
    Revert changes to a service's configuration
service scale | services.subcommands:SCALE | service= | Scale one or multiple replicated services
service update | services.subcommands:UPDATE | service - | Update a service
stack config | stacks.files:CONFIG | - | \
    Outputs the final config file, after doing merges and interpolations
stack deploy | stacks.deploy:DEPLOY | stack - | Deploy a new stack or update an existing stack
stack history | stacks.releases:HISTORY | stack - | List the releases of an atomic stack
stack ls | stacks.listing:LS | - | List stacks
stack ps | stacks.listing:PS | stack - | List the tasks in the stack
stack rm | stacks.removal:RM | stack | Remove one or more stacks
stack rollback | stacks.releases:ROLLBACK | stack - | Roll an atomic stack back to a release
stack services | stacks.listing:SERVICES | stack - | List the services in the stack
swarm ca | swarm.settings:CA | - | Display and rotate the root CA
swarm init | swarm.membership:INIT | - | Initialize a swarm
swarm join | swarm.membership:JOIN | - | Join a swarm as a node and/or manager
swarm join-token | swarm.tokens:JOIN_TOKEN | =worker|manager - | Manage join tokens
swarm leave | swarm.membership:LEAVE | - | Leave the swarm
swarm unlock | swarm.membership:UNLOCK | - | Unlock swarm
swarm unlock-key | swarm.tokens:UNLOCK_KEY | - | Manage the unlock key
swarm update | swarm.settings:UPDATE | - | Update the swarm
hub audit | hub:AUDIT | - | Print the hub's audit log as JSON lines
hub copy | hub:COPY | =add|list|log|remove|run - | Manage registry replication
hub gc | hub:GC | - | Garbage-collect data that no tag references
hub logins | hub:LOGINS | - | Test the SMTP, OIDC and LDAP settings
hub org | hub:ORG | =add|codes|list|member|quota|remove|token - | Manage organizations
hub rules | hub:RULES | =apply|immutable|list|retention - | Manage tag rules
hub user | hub:USER | =add|codes-off|invite|list|passwd|quota|remove|unlink - | \
    Manage user accounts
__complete | completion:COMPLETE | - | Print completions for a command line
"""

# Additional command names that cannot be derived from the command's module.
EXTRA_NAMES = {
    "bake": "buildx bake",
    "builder build": "build",
    "buildx prune": "builder prune",
    "container ls": "ps",
    "domains ls": "domains",
    "image ls": "images",
    "image rm": "rmi",
    "system events": "events",
    "system info": "info",
    "updates ls": "updates",
}
_MODULE_PREFIXES = {"container": "containers.", "image": "images."}
_RENAMED_IN_GROUP = ("ps", "images", "rmi")

ALIASES = {
    "alerts list": "alerts ls",
    "alerts remove": "alerts rm",
    "backup list": "backup ls",
    "domains list": "domains ls",
    "socket list": "socket ls",
    "socket remove": "socket rm",
    "trash list": "trash ls",
    "updates list": "updates ls",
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

MAX_COMMAND_WORDS = 4  # maximum number of words in a command name

GROUPS = {
    "alerts": "Manage where alerts are sent",
    "backup": "Back up volumes and projects",
    "builder": "Manage builds",
    "buildx": "Build with BuildKit",
    "buildx history": "Manage build records",
    "buildx imagetools": "Work on images in registries",
    "config": "Manage Swarm configs",
    "container": "Manage containers",
    "context": "Manage contexts (named engine endpoints)",
    "hub": "Run and manage a registry with accounts",
    "domains": "List domains and manage their access control",
    "image": "Manage images",
    "job": "Manage jobs: containers that run on demand or on a schedule",
    "manifest": "Manage image manifests and manifest lists",
    "network": "Manage networks",
    "node": "Manage Swarm nodes",
    "plugin": "List plugins",
    "secret": "Manage Swarm secrets",
    "service": "Manage Swarm services",
    "socket": "Manage restricted API sockets",
    "stack": "Manage Swarm stacks",
    "swarm": "Manage Swarm",
    "system": "Manage Sampan",
    "trash": "Manage removed containers, volumes and networks",
    "updates": "List automatic image updates, and manage their webhook",
    "volume": "Manage volumes",
}


def read_row(row: str) -> list[str]:
    """Return a row's "module:attribute", argument kinds and summary, or [] for an unknown row."""
    start = COMMAND_TABLE.find(f"\n{row} | ") + 1
    if not start or "|" in row:
        return []
    return [
        cell.lstrip()
        for cell in COMMAND_TABLE[start : COMMAND_TABLE.index("\n", start)].split(" | ")[1:]
    ]


def list_rows() -> list[str]:
    """Return the command names of all rows in COMMAND_TABLE."""
    return [line.partition(" | ")[0] for line in COMMAND_TABLE.strip().splitlines()]


def find_row(name: str) -> str:
    """Return the name of the COMMAND_TABLE row for a command such as "container run", or "".

    `ALIASES` are not resolved.
    """
    if read_row(name):
        return name
    if name in EXTRA_NAMES:
        return EXTRA_NAMES[name]
    group, _, subcommand = name.partition(" ")
    module = _MODULE_PREFIXES.get(group)
    if (
        module
        and subcommand not in _RENAMED_IN_GROUP
        and "".join(read_row(subcommand)).startswith(module)
    ):
        return subcommand
    return ""


def map_names_to_rows() -> dict[str, str]:
    """Map every command name, except `ALIASES`, to the name of its COMMAND_TABLE row."""
    rows = list_rows()
    grouped = (
        f"{group} {subcommand}"
        for group in _MODULE_PREFIXES
        for subcommand in rows
        if " " not in subcommand
    )
    rows_by_name = {name: name for name in rows} | EXTRA_NAMES
    return rows_by_name | {name: row for name in grouped if (row := find_row(name))}


def list_summaries() -> dict[str, str]:
    """Map each command name to its summary."""
    return {name: read_row(row)[2] for name, row in map_names_to_rows().items()}
