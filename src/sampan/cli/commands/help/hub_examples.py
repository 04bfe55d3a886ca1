"""The examples of the hub's commands, in the form that examples.py describes."""

HUB_EXAMPLES = """
[hub]
# Run a registry with its web UI at http://localhost:5000
sampan hub --root /srv/hub
# Also act as a pull-through cache for Docker Hub
sampan hub --root /srv/hub --mirror docker.io

[hub user, hub user add, hub user list]
# Create an administrator
sampan hub user add --root /srv/hub --admin --password-stdin ann < password.txt
# List the accounts
sampan hub user list --root /srv/hub

[hub user passwd, hub user codes-off]
# Reset a forgotten password
sampan hub user passwd --root /srv/hub --password-stdin ann < password.txt
# Disable two-factor authentication for a user who lost their codes
sampan hub user codes-off --root /srv/hub ann

[hub user remove, hub user unlink]
# Remove an account
sampan hub user remove --root /srv/hub ann
# Or unlink it, so that the next single sign-on with its name gets it
sampan hub user unlink --root /srv/hub ann

[hub user quota, hub org quota]
# Set an account's storage quota to 20 GB
sampan hub user quota --root /srv/hub ann 20g
# Remove an organization's storage limit
sampan hub org quota --root /srv/hub crew unlimited

[hub user invite]
# Print an invitation link for a new user
sampan hub user invite --root /srv/hub bob@example.com
# Also add the new user to an organization
sampan hub user invite --root /srv/hub --org crew bob@example.com

[hub org, hub org add, hub org list, hub org remove]
# Create an organization
sampan hub org add --root /srv/hub --owner ann crew
# List the organizations
sampan hub org list --root /srv/hub
# Remove the organization
sampan hub org remove --root /srv/hub crew

[hub org member]
# Let an account push to the organization's repositories
sampan hub org member --root /srv/hub --role editor crew bob
# Remove the member
sampan hub org member --root /srv/hub --role none crew bob

[hub org codes]
# Require two-factor authentication for all members
sampan hub org codes --root /srv/hub crew needed
# Make two-factor authentication optional
sampan hub org codes --root /srv/hub crew optional

[hub org token]
# Create a token with which CI can push for 90 days
sampan hub org token --root /srv/hub --push --ends 90d crew 'CI of the shop'
# Create a token that only pulls one repository
sampan hub org token --root /srv/hub --repository shop crew 'The server'

[hub rules, hub rules retention, hub rules apply]
# Keep the ten newest tags of each repository, and all releases
sampan hub rules retention --root /srv/hub --newest 10 --keep 'v*' crew
# See which tags the rules would remove
sampan hub rules apply --root /srv/hub --dry-run

[hub rules immutable, hub rules list]
# Make release tags immutable
sampan hub rules immutable --root /srv/hub --tags 'v*' crew/shop
# List the rules
sampan hub rules list --root /srv/hub

[hub copy, hub copy add, hub copy log]
# Replicate a repository to another registry, now and after each push
sampan hub copy add --root /srv/hub --at-push out crew/shop reg.example/shop
# Show the result of the last run
sampan hub copy log --root /srv/hub out

[hub copy list, hub copy run, hub copy remove]
# List the replication rules
sampan hub copy list --root /srv/hub
# Run the rule named out now
sampan hub copy run --root /srv/hub out
# Remove the rule; the images are kept
sampan hub copy remove --root /srv/hub out

[hub audit]
# Print the pushes of the last day
sampan hub audit --root /srv/hub --since 24h --action repo.tag.push
# Follow what one account does
sampan hub audit --root /srv/hub --follow --actor ann

[hub gc]
# See what would be removed
sampan hub gc --root /srv/hub --dry-run
# Free the space now
sampan hub gc --root /srv/hub

[hub logins]
# Send a test email through the SMTP server in logins.toml
sampan hub logins --root /srv/hub --mail-to ann@example.com
# Look up a user in LDAP
sampan hub logins --root /srv/hub --person ann
"""
