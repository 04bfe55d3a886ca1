"""The swarm's tasks on this engine: their containers, files, images, networks and volumes."""
