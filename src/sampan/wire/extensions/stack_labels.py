"""The labels by which the engine and Compose recognize the containers of an atomic stack."""

STACK = "com.docker.stack.namespace"
ATOMIC_TASK = "com.docker.stack.sampan_atomic"
