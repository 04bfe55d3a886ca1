"""The destinations to which containers with an egress allowlist have connected."""
