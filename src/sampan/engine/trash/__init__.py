"""The trash: removed containers, volumes and networks, and their restoration."""
