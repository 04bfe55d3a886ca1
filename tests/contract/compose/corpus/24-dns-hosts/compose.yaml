services:
  one: {image: a, dns: 8.8.8.8, dns_search: example.com, dns_opt: [use-vc, no-tld-query], hostname: h, domainname: d.example}
  list: {image: a, dns: [8.8.8.8, 9.9.9.9], dns_search: [dc1.example.com, dc2.example.com]}
  hosts_list: {image: a, extra_hosts: ["somehost:162.242.195.82", "v6:::1", "eq=[::1]", "gw=host-gateway", "multi=1.1.1.1", "multi=2.2.2.2"]}
  hosts_map: {image: a, extra_hosts: {somehost: 162.242.195.82, both: [1.1.1.1, "::1"]}}
  mac: {image: a, mac_address: "02:42:ac:11:00:02"}
