"""Calls to a client's session: files, secrets, agents, credentials and policies."""
