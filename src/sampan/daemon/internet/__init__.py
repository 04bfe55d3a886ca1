"""The wiring of what a server on the internet needs: firewall, restricted sockets, domains."""
