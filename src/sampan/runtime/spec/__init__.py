"""A container's OCI specification: limits, devices, users and security profiles."""
