"""GPUs and other devices, as vendors describe them with the Container Device Interface (CDI)."""
