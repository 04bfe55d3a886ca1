"""Restricted sockets of the API, for containers and for programs of the host."""
