"""Translate a Compose project to the services of a swarm stack."""
