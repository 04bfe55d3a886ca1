"""Calls between nodes: HTTPS on the listen address, both ends known by their certificates."""
