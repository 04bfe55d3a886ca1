"""`sampan dashboard`: pages that only read, made from the engine's API."""
