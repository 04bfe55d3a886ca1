"""The build cache: keys, records of steps, imported caches, and cache mounts."""
