"""The members of a swarm: joining, certificates, roles, rotation of keys, this node's files."""
