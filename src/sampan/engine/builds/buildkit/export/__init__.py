"""Exports a build's result: names, manifests, attestations, archives and files."""
