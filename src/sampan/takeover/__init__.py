"""Move an engine's images, volumes, networks and containers from Docker to Sampan, and back."""
