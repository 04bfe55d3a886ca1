"""Replacing a container by another one, with or without a pause, and the history of that."""
