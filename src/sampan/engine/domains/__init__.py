"""Domains with HTTPS: from a container's label to a site of a real Caddy."""
