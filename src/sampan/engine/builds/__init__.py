"""Builds as users ask for them: requests, sources, caches, networks of steps, BuildKit's API."""
