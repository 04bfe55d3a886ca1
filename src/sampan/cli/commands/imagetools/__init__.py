"""`buildx imagetools`: inspects and combines images in registries, without an engine."""
