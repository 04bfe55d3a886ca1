"""Images at registries and web servers: pull, push, search and import from a URL."""
