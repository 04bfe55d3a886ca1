"""The examples of the hub's commands, in the form that examples.py describes."""

HUB_EXAMPLES = """
[hub]
# Run a registry with its pages at http://localhost:5000
sampan hub --root /srv/hub
# Also keep copies of the images that are pulled from Docker Hub
sampan hub --root /srv/hub --mirror docker.io

[hub user, hub user add, hub user list]
# Create an administrator
sampan hub user add --root /srv/hub --admin --password-stdin ann < password.txt
# List the accounts
sampan hub user list --root /srv/hub

[hub user passwd, hub user codes-off]
# Set a forgotten password
sampan hub user passwd --root /srv/hub --password-stdin ann < password.txt
# Let somebody in who has lost their two-factor codes
sampan hub user codes-off --root /srv/hub ann

[hub user remove, hub user unlink]
# Remove an account
sampan hub user remove --root /srv/hub ann
# Or keep it for the next person who signs on with its name
sampan hub user unlink --root /srv/hub ann

[hub user quota, hub org quota]
# Give an account 20 GB
sampan hub user quota --root /srv/hub ann 20g
# Let an organisation store any amount
sampan hub org quota --root /srv/hub crew unlimited

[hub user invite]
# Print a link with which somebody can sign up
sampan hub user invite --root /srv/hub bob@example.com
# Let them also join an organisation
sampan hub user invite --root /srv/hub --org crew bob@example.com

[hub org, hub org add, hub org list, hub org remove]
# Create an organisation
sampan hub org add --root /srv/hub --owner ann crew
# List the organisations
sampan hub org list --root /srv/hub
# Remove the organisation
sampan hub org remove --root /srv/hub crew

[hub org member]
# Let an account push to the organisation's repositories
sampan hub org member --root /srv/hub --role editor crew bob
# Remove the member
sampan hub org member --root /srv/hub --role none crew bob

[hub org codes]
# Require two-factor codes of all members
sampan hub org codes --root /srv/hub crew needed
# Leave the choice to them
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
# Let nobody overwrite a release
sampan hub rules immutable --root /srv/hub --tags 'v*' crew/shop
# List the rules
sampan hub rules list --root /srv/hub

[hub copy, hub copy add, hub copy log]
# Copy a repository to another registry, now and after each push
sampan hub copy add --root /srv/hub --at-push out crew/shop reg.example/shop
# See how the last run went
sampan hub copy log --root /srv/hub out

[hub copy list, hub copy run, hub copy remove]
# List the copies
sampan hub copy list --root /srv/hub
# Start the copy named out now
sampan hub copy run --root /srv/hub out
# Remove its rule; the images stay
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
# Send a test message through the mail server of logins.toml
sampan hub logins --root /srv/hub --mail-to ann@example.com
# Look a person up in LDAP
sampan hub logins --root /srv/hub --person ann
"""
