"""Builds a run's bundle: /etc files, mounts, namespaces, seccomp and the monitor's task."""
