"""The trash: removed containers, volumes and networks, and bringing them back."""
