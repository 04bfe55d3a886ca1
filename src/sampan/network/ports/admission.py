"""Rules that let the host's own firewall decide on new connections to published ports.

This is `publish-mode: firewall`. A packet that is translated on arrival is forwarded, and never
meets the input rules of ufw or firewalld. So in this mode only packets from the loopback interface
and from our bridges are translated, and a connection's first packet passes through netfilter twice:

    eth0 -> prerouting (not translated) -> the host's input rules -> admit: a copy to lo, drop
    lo   -> retrack -> prerouting (translated) -> forward -> the container

The firewall sees the first packet as it would for a local program: with its interface, its source
and the host's port. Since that packet is dropped, the kernel tracks only the copy, and translates
the connection's other packets by that entry: they never pass the input rules.

The copy goes through lo, and not through a veth pair, because firewalls let everything leave by lo
and don't check reverse paths there. If any step is missing, the port is closed.
"""

from sampan.errors import Unsupported
from sampan.linux.net.nft import RulesetRejected
from sampan.linux.sysctl import ensure_sysctl

# `admit` comes after every other input chain, and just before the kernel confirms the connection.
# The kernel marks a copy as untracked. Naming its zone undoes that, before fragments are joined.
# The two sets repeat the keys of the maps: Linux before 6.5 can't test a map for a key.
RULES = """
table {ip} {table} {{
  set gated {{ type inet_proto . inet_service; }}
  set addrgated {{ type {address} . inet_proto . inet_service; }}
  chain repeat {{{untranslated}
    fib daddr type local dup to {host} drop
  }}
  chain admit {{
    type filter hook input priority 2147483600; policy accept;
    ct state != new accept
    iif lo accept
    ct status dnat accept
    {ip} daddr . meta l4proto . th dport @addrgated jump repeat
    meta l4proto . th dport @gated jump repeat
  }}
  chain retrack {{
    type filter hook prerouting priority -450; policy accept;
    iif lo ct state untracked fib saddr type != local ct zone set 0
  }}
}}
"""
ADMIT_CHAIN = "admit"
EXEMPT_RULE = "iif != lo iifname != @bridges accept"  # the first rule of the DNAT chain
ADMISSION_SETS = {"ports": "gated", "addrports": "addrgated"}  # by the map whose keys they repeat


class AdmissionUnsupported(Unsupported):
    def __init__(self, error: RulesetRejected) -> None:
        super().__init__(
            f"this kernel refuses the rules of publish-mode firewall: {error.message}",
            hint="it needs the modules nft_dup_ipv4 and nft_dup_ipv6, and zones in conntrack",
        )


def loosen_loopback_rp_filter() -> None:
    """Set loose reverse-path filtering on lo, so that copies with a client's address pass."""
    ensure_sysctl("net/ipv4/conf/lo/rp_filter", "2")
