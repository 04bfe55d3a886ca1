"""HTTP requests to other servers: proxies, redirects, failures, secrets in URLs."""
