"""The kernel's networking: netlink, nftables, connection tracking and WireGuard."""
