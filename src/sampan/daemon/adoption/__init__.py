"""Hand a Compose project over to the atomic stack of the same name, or start it again."""
