"""Lower LLB definitions to the same vertices as a Dockerfile."""
