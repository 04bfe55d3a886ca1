"""`build` over BuildKit's protocol: the request, and the displays of its progress."""
