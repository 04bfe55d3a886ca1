"""Check that a machine can run an engine, a hub and a swarm, and install the service."""
