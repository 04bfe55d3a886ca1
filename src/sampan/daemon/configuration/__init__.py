"""The daemon's settings: their declaration, flags, daemon.json and validation."""
