"""Storage for blobs: the driver protocol and its implementations."""
