"""The examples of `--help` and the manual pages, for each command that Docker lacks.

A block begins with the commands that show it. Each example is a comment and its command line.
"""

from sampan.cli.commands.help.hub_examples import HUB_EXAMPLES
from sampan.wire.recorder.wording import MAIL_FORM

_EVERYDAY = """
[status]
# See what is wrong, with the command that tells more
sampan status
# Hand the problems to a script
sampan status --format json

[why]
# Learn why the service web of the project shop has stopped or restarts
sampan why shop/web
# Read all that has happened to a domain since yesterday
sampan why --since yesterday shop.example.com

[dashboard]
# Print an address with a key, and serve the pages until Ctrl-C
sampan dashboard
# Look at a server from your laptop
sampan -H ssh://root@server.example.com dashboard

[run, create]
# Serve a container under a domain, with HTTPS
sampan run -d --label org.sampan.domain=shop.example.com nginx
# Create a container that takes patch releases by itself
sampan create --label org.sampan.update=patch nginx:1.27.0

[compose, compose up]
# Start the project of compose.yaml in the background
sampan compose up -d
# Deploy a change, and keep the old version if the new one fails
sampan compose up -d --rolling

[compose history]
# List the changes and failed updates of this folder's project
sampan compose history
# List those of one service of the project shop
sampan compose -p shop history web

[compose rollback]
# Undo the last change, and keep today's data
sampan compose rollback
# Also return the data of web to the snapshots from before it
sampan compose rollback --with-data web

[domains]
# Give a container a domain; the engine gets its certificate
sampan run -d --label org.sampan.domain=shop.example.com nginx
# Check where the domain leads, and when its certificate ends
sampan domains

[domains password]
# Type a password, then give the printed label to the container
sampan domains password ann
# Read the password from a file
sampan domains password ann < password.txt

[domains release]
# Find the guarded paths whose container is gone
sampan domains
# Let the rest of the site serve such a path again, without a login
sampan domains release shop.example.com/admin

[updates]
# Let the engine take patch releases by itself
sampan run -d --label org.sampan.update=patch nginx:1.27.0
# Ask the registries now, and see what comes next
sampan updates

[updates hook]
# Let a hub on another machine report its pushes
sampan updates hook --listen 0.0.0.0:2378
# Stop listening
sampan updates hook --remove

[updates rollback]
# Run the earlier image again, with today's data
sampan updates rollback web
# Also return the data to the update's snapshot
sampan updates rollback --with-data web

[alerts, alerts add]
# Get messages in a chat, at the URL that it hands out
sampan alerts add https://discord.com/api/webhooks/1234/TOKEN
# Get mail, which needs Apprise; keep the quotes
sampan alerts add MAIL_FORM

[alerts ls]
# See whether messages wait for a receiver, and why
sampan alerts ls
# Print only the ids
sampan alerts ls -q

[alerts rm]
# Find the receiver's id
sampan alerts ls
# Remove the receiver
sampan alerts rm 46979332

[alerts test]
# Try all receivers
sampan alerts test
# Try the receiver with this id
sampan alerts test 46979332

[alerts dismiss]
# Put away the problem of a service
sampan alerts dismiss shop/web
# Put away a failed backup
sampan alerts dismiss the backup

[job, job create]
# Empty a folder of a volume each night
sampan job create --schedule '30 3 * * *' -v data:/d tidy busybox rm -rf /d/tmp
# Create a job that runs only on request, and ten minutes at most
sampan job create --timeout 10m report shop:2 ./report.sh

[job ls]
# See each job's last result and next time
sampan job ls
# Print only names and states
sampan job ls --format '{{.Name}} {{.State}}'

[job run, job wait]
# Start a run now
sampan job run tidy
# Wait for the run's end, and exit with its code
sampan job wait tidy

[job runs]
# List the last 20 runs
sampan job runs tidy
# Print the last run as JSON
sampan job runs --limit 1 --format json tidy

[job logs]
# Follow the output of the latest run
sampan job logs -f tidy
# Read that of the third run
sampan job logs --run 3 tidy

[job inspect]
# Print the job's settings
sampan job inspect tidy
# Print the state of its third run
sampan job inspect --run 3 --format '{{.State}}' tidy

[job cancel, job pause, job unpause]
# Let the schedule start no more runs
sampan job pause tidy
# Stop the run that is in flight
sampan job cancel tidy
# Follow the schedule again; missed times aren't made up for
sampan job unpause tidy

[job rm]
# Remove a job, and keep its runs with their logs
sampan job rm tidy
# Remove its runs too
sampan job rm --runs remove tidy

[job prune]
# Remove the idle jobs that have no schedule, after a question
sampan job prune
# Remove only those with a label, without a question
sampan job prune -f --label team=shop

[socket, socket create, socket ls, socket rm]
# Let the group traefik list containers, and nothing else
sampan socket create --for discover --group traefik traefik
# See the sockets' levels and paths
sampan socket ls
# Remove the socket
sampan socket rm traefik
"""

_DATA = """
[backup]
# Back up to another disk, now and from then on each night
sampan backup --to /mnt/backups
# See what would be saved, and what not
sampan backup --dry-run

[backup ls]
# List this engine's backups
sampan backup ls
# List those of a lost server
sampan backup ls --from sftp:me@nas.example.com:/backups --key-file key.txt

[backup files]
# List the volumes, folders and dumps of the latest backup
sampan backup files
# List a folder of a volume as it was on a day
sampan backup files --backup 2026-12-22 shop_uploads:invoices

[backup test]
# Restore and start a copy of the latest backup, and remove it again
sampan backup test
# Test an earlier backup
sampan backup test --backup 2026-12-22

[restore]
# Get one file back as it was on a day, into this folder
sampan restore --backup 2026-12-22 shop_uploads:invoices/42.txt --as ./42.txt
# Get a database's dump
sampan restore --dump shop-db-1 > db.dump
# Restore a lost server on an empty engine
sampan restore --from /mnt/backups --key-file key.txt

[undo]
# See what was removed, and when
sampan trash ls
# Bring back all that the last `rm`, `prune` or `compose down -v` removed
sampan undo

[trash, trash ls]
# See what can be brought back
sampan trash ls
# Bring back a volume
sampan trash restore shop_data

[trash restore]
# Bring back a container, stopped, with its volumes and networks
sampan trash restore web
# Bring back a volume whose name was taken again
sampan trash restore --as old_data shop_data

[trash empty]
# Delete one volume for good
sampan trash empty shop_data
# Delete everything in the trash, without a question
sampan trash empty -f

[volume snapshot]
# Take a snapshot while the volume's writers are paused
sampan volume snapshot --pause db before-upgrade
# List the volume's snapshots
sampan volume snapshot --list db

[volume rollback]
# Return the volume to its last snapshot; stop its containers first
sampan volume rollback db
# Return it to a named snapshot
sampan volume rollback db before-upgrade

[volume clone]
# Copy a volume while its writers are paused
sampan volume clone --pause db db-test
# Make a volume of a snapshot
sampan volume clone --snapshot before-upgrade db db-old

[volume rename]
# Check that no container uses the volume
sampan ps -a --filter volume=data
# Give it the name that the Compose project shop expects
sampan volume rename data shop_data

[volume export, volume import]
# Write a volume to a file while its writers are paused
sampan volume export --pause -o db.tar db
# Fill a volume of another engine from that file
sampan -H ssh://root@server.example.com volume import db db.tar
"""

_MACHINES = """
[setup]
# Install the packages that an engine lacks, and make it a service
sampan setup --install --service
# Take over the containers, images and volumes of this machine's Docker
sampan setup --from-docker

[daemon]
# Start the engine in the background
sampan daemon --detach
# Check /etc/sampan/daemon.json, and start nothing
sampan daemon --validate

[convert]
# Write a file for each object of Kubernetes into a folder
sampan convert --to kubernetes -o manifests
# Write a task definition for Amazon ECS
sampan convert --to ecs > task.json

[service create, service update]
# Run between one and ten tasks, as their load requires
sampan service create --name api --replicas-max 10 --scale-cpu 70% nginx
# Spread the tasks again whenever a node has been back for five minutes
sampan service update --rebalance 5m api

[service rebalance]
# Spread a service's tasks, and wait until they run
sampan service rebalance api
# Spread those of two services, without waiting
sampan service rebalance -d api web

[secret update, secret rollback]
# Give running containers a new password, and signal them
sampan secret update --signal HUP db_password password.txt
# Go back to the previous password
sampan secret rollback --signal HUP db_password

[config update, config rollback]
# Give a config new content, and replace the tasks that use it
sampan config update --restart site nginx.conf
# Go back to the previous content
sampan config rollback --restart site

[volume send]
# Copy a volume of this node to node2; later calls send only changes
sampan volume send data node2
# On a manager, let the worker node1 send any of its volumes
sampan node update --label-add org.sampan.send-volumes=true node1
"""


def read_examples() -> dict[str, list[str]]:
    """Return the lines of the examples by the words of each command."""
    text = _EVERYDAY.replace("MAIL_FORM", MAIL_FORM) + _DATA + _MACHINES + HUB_EXAMPLES
    examples = {}
    for block in text.strip().split("\n\n"):
        head, *lines = block.splitlines()
        for words in head.strip("[]").split(", "):
            examples[words] = lines
    return examples
