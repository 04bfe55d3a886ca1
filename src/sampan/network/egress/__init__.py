"""Egress allowlists in a sandbox: its firewall table, its DNS filter and its connection log."""
