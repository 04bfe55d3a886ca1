"""Domains with HTTPS: from a container's label to a site in a Caddy process."""
