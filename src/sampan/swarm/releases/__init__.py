"""Atomic stacks: their stored releases, and the leader's deploys and rollbacks."""
