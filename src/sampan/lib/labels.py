"""Labels by which our own settings travel through Docker's API, which has no fields for them.

Small on purpose: the command line imports it at every start of a container.
"""

HEALTH_ON_FAILURE = "org.sampan.health-on-failure"
UPDATE_SETTING = "org.sampan.update."  # and order, drain, timeout, monitor or share-volumes
HEALTH_REACTIONS = ("none", "kill", "restart", "stop")
UPDATE = "org.sampan.update"
UPDATE_WINDOW = "org.sampan.update-window"
COOLDOWN = "org.sampan.cooldown"
