"""Frontends: the built-in one for Dockerfiles, those in images, and LLB definitions."""
