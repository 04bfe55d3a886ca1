"""`buildx`: the verbs of Docker's plugin, carried out by the engine's own builder."""
