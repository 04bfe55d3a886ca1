"""The `compose` verbs, which call the compose package."""
