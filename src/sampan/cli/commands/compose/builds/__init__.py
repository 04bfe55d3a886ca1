"""Builds of the services' images: `compose build`, and the builds that `up` needs."""
