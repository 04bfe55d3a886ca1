"""Webhooks after a push, and images that are built when their source changes."""
