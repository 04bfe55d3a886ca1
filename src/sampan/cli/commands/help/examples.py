"""Examples for `--help` and the man pages of each command that Docker does not have.

A block starts with the commands whose help includes it. Each example is a comment followed by a
command line.
"""

from sampan.cli.commands.help.hub_examples import HUB_EXAMPLES
from sampan.wire.recorder.formatting import EMAIL_URL_EXAMPLE

_GENERAL_EXAMPLES = """
[status]
# Show current problems, each with a command that gives details
sampan status
# Print the problems as JSON for a script
sampan status --format json

[why]
# Find out why the web service of the shop project stopped or restarts
sampan why shop/web
# Show all events for a domain since yesterday
sampan why --since yesterday shop.example.com

[egress]
# List where the web service has connected, and what its allowlist has blocked
sampan egress shop/web
# Print only the allowlist that its audit suggests
sampan egress --format '{{.Suggestion}}' shop/web

[debug]
# Open a shell in a container whose image has none, or that has crashed
sampan debug shop-web-1
# List its listening ports, as root
sampan debug --user 0 shop-web-1 netstat -ltn

[dashboard]
# Print a URL with an access key, and serve the dashboard until Ctrl-C
sampan dashboard
# View a server's dashboard from your laptop
sampan -H ssh://root@server.example.com dashboard

[run, create]
# Serve a container at a domain, with HTTPS
sampan run -d --label org.sampan.domain=shop.example.com nginx
# Create a container that is updated to patch releases automatically
sampan create --label org.sampan.update=patch nginx:1.27.0

[compose, compose up]
# Start the project in compose.yaml in the background
sampan compose up -d
# Deploy a change, and keep the old version if the new one fails
sampan compose up -d --atomic

[compose history]
# List the changes and failed updates of the project in this directory
sampan compose history
# List the history of one service in the shop project
sampan compose -p shop history web

[compose rollback]
# Undo the last change, and keep the current data
sampan compose rollback
# Also restore the data of web from the snapshots taken before the change
sampan compose rollback --with-data web

[domains]
# Give a container a domain; the engine obtains its certificate
sampan run -d --label org.sampan.domain=shop.example.com nginx
# Check the domain's container and its certificate's expiry date
sampan domains

[domains password]
# Type a password, then add the printed label to the container
sampan domains password ann
# Read the password from a file
sampan domains password ann < password.txt

[domains release]
# Find protected paths whose container was removed
sampan domains
# Let the rest of the site serve such a path again, without a login
sampan domains release shop.example.com/admin

[updates]
# Install patch releases automatically
sampan run -d --label org.sampan.update=patch nginx:1.27.0
# Check the registries now, and list pending updates
sampan updates

[updates hook]
# Let a hub on another machine report its pushes
sampan updates hook --listen 0.0.0.0:2378
# Stop listening
sampan updates hook --remove

[updates rollback]
# Roll back to the previous image, and keep the current data
sampan updates rollback web
# Also restore the data from the update's snapshot
sampan updates rollback --with-data web

[alerts, alerts add]
# Send alerts to a chat service's webhook URL
sampan alerts add https://discord.com/api/webhooks/1234/TOKEN
# Send alerts by email (requires Apprise); keep the quotes
sampan alerts add MAIL_FORM

[alerts ls]
# See whether messages are queued for a receiver, and why
sampan alerts ls
# Print only the IDs
sampan alerts ls -q

[alerts rm]
# Find the receiver's ID
sampan alerts ls
# Remove the receiver
sampan alerts rm 46979332

[alerts test]
# Test all receivers
sampan alerts test
# Test the receiver with this ID
sampan alerts test 46979332

[alerts dismiss]
# Dismiss a service's problem
sampan alerts dismiss shop/web
# Dismiss a failed backup
sampan alerts dismiss the backup

[job, job create]
# Delete a directory in a volume every night
sampan job create --schedule '30 3 * * *' -v data:/d tidy busybox rm -rf /d/tmp
# Create a job that runs only on demand, for at most ten minutes
sampan job create --timeout 10m report shop:2 ./report.sh

[job ls]
# See each job's last result and next run time
sampan job ls
# Print only names and states
sampan job ls --format '{{.Name}} {{.State}}'

[job run, job wait]
# Start a run now
sampan job run tidy
# Wait for the run to finish, and exit with its code
sampan job wait tidy

[job runs]
# List the last 20 runs
sampan job runs tidy
# Print the last run as JSON
sampan job runs --limit 1 --format json tidy

[job logs]
# Follow the output of the latest run
sampan job logs -f tidy
# Show the output of the third run
sampan job logs --run 3 tidy

[job inspect]
# Print the job's settings
sampan job inspect tidy
# Print the state of its third run
sampan job inspect --run 3 --format '{{.State}}' tidy

[job cancel, job pause, job unpause]
# Pause the schedule
sampan job pause tidy
# Cancel the current run
sampan job cancel tidy
# Resume the schedule; runs missed while it was paused are skipped
sampan job unpause tidy

[job rm]
# Remove a job, and keep its runs with their logs
sampan job rm tidy
# Remove its runs too
sampan job rm --runs remove tidy

[job prune]
# Remove the idle jobs that have no schedule, after confirmation
sampan job prune
# Remove only those with a label, without confirmation
sampan job prune -f --label team=shop

[socket, socket create, socket ls, socket rm]
# Let the group traefik list containers, and nothing else
sampan socket create --for discover --group traefik traefik
# See the sockets' levels and paths
sampan socket ls
# Remove the socket
sampan socket rm traefik
"""

_DATA_EXAMPLES = """
[backup]
# Back up to another disk, now and then every night
sampan backup --to /mnt/backups
# See what would be backed up and what would be skipped
sampan backup --dry-run

[backup ls]
# List this engine's backups
sampan backup ls
# List the backups of a lost server
sampan backup ls --from sftp:me@nas.example.com:/backups --key-file key.txt

[backup files]
# List the volumes, directories and dumps in the latest backup
sampan backup files
# List a directory in a volume as it was on a given date
sampan backup files --backup 2026-12-22 shop_uploads:invoices

[backup test]
# Restore and start a copy of the latest backup, then remove the copy
sampan backup test
# Test an earlier backup
sampan backup test --backup 2026-12-22

[restore]
# Restore one file from a given date into the current directory
sampan restore --backup 2026-12-22 shop_uploads:invoices/42.txt --as ./42.txt
# Extract a database dump
sampan restore --dump shop-db-1 > db.dump
# Restore a lost server on an empty engine
sampan restore --from /mnt/backups --key-file key.txt

[undo]
# See what was removed, and when
sampan trash ls
# Restore everything that the last `rm`, `prune` or `compose down -v` removed
sampan undo

[trash, trash ls]
# See what can be restored
sampan trash ls
# Restore a volume
sampan trash restore shop_data

[trash restore]
# Restore a container (stopped) with its volumes and networks
sampan trash restore web
# Restore a volume whose name is now in use
sampan trash restore --as old_data shop_data

[trash empty]
# Permanently delete one volume
sampan trash empty shop_data
# Delete everything in the trash, without confirmation
sampan trash empty -f

[volume snapshot]
# Take a snapshot while the volume's writers are paused
sampan volume snapshot --pause db before-upgrade
# List the volume's snapshots
sampan volume snapshot --list db

[volume rollback]
# Roll the volume back to its last snapshot; stop its containers first
sampan volume rollback db
# Roll it back to a named snapshot
sampan volume rollback db before-upgrade

[volume clone]
# Copy a volume while its writers are paused
sampan volume clone --pause db db-test
# Create a volume from a snapshot
sampan volume clone --snapshot before-upgrade db db-old

[volume rename]
# Check that no container uses the volume
sampan ps -a --filter volume=data
# Give it the name that the Compose project shop expects
sampan volume rename data shop_data

[volume export, volume import]
# Write a volume to a file while its writers are paused
sampan volume export --pause -o db.tar db
# Import that file into a volume on another engine
sampan -H ssh://root@server.example.com volume import db db.tar
"""

_HOST_AND_SWARM_EXAMPLES = """
[setup]
# Install missing packages, and run the engine as a system service
sampan setup --install --service
# Migrate the containers, images and volumes from this machine's Docker
sampan setup --from-docker

[stack history, stack rollback]
# List the releases of a stack that was deployed with --atomic
sampan stack history shop
# Return to the previous release
sampan stack rollback shop
# Return to release 3
sampan stack rollback --to 3 shop

[daemon]
# Start the engine in the background
sampan daemon --detach
# Validate /etc/sampan/daemon.json without starting the engine
sampan daemon --validate

[convert]
# Write one manifest per Kubernetes object into a directory
sampan convert --to kubernetes -o manifests
# Write a task definition for Amazon ECS
sampan convert --to ecs > task.json

[service create, service update]
# Autoscale between one and ten tasks, based on CPU usage
sampan service create --name api --replicas-max 10 --scale-cpu 70% nginx
# Rebalance the tasks whenever a node has been back for five minutes
sampan service update --rebalance 5m api

[service rebalance]
# Rebalance a service's tasks, and wait until they run
sampan service rebalance api
# Rebalance two services, without waiting
sampan service rebalance -d api web

[secret update, secret rollback]
# Give running containers a new password, and signal them
sampan secret update --signal HUP db_password password.txt
# Restore the previous password
sampan secret rollback --signal HUP db_password

[config update, config rollback]
# Give a config new content, and replace the tasks that use it
sampan config update --restart site nginx.conf
# Restore the previous content
sampan config rollback --restart site

[volume send]
# Copy a volume from this node to node2; later calls send only changes
sampan volume send data node2
# On a manager, let the worker node1 send any of its volumes
sampan node update --label-add org.sampan.send-volumes=true node1
"""


def read_examples() -> dict[str, list[str]]:
    """Map each command name to its example lines."""
    text = (
        _GENERAL_EXAMPLES.replace("MAIL_FORM", EMAIL_URL_EXAMPLE)
        + _DATA_EXAMPLES
        + _HOST_AND_SWARM_EXAMPLES
        + HUB_EXAMPLES
    )
    examples = {}
    for block in text.strip().split("\n\n"):
        header, *lines = block.splitlines()
        for command in header.strip("[]").split(", "):
            examples[command] = lines
    return examples
