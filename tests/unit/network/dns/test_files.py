from sampan.network.dns.files import (
    list_reachable_nameservers,
    render_hostname,
    render_hosts,
    render_resolv_conf,
)
from sampan.network.dns.host_resolver import read_host_resolv_conf


def test_hosts_has_the_fixed_lines_then_extra_then_own():
    text = render_hosts(
        hostname="web",
        domainname="corp.test",
        addresses=["172.17.0.2"],
        extra_hosts=[("db.test", "10.9.8.7")],
    )
    assert text == (
        "127.0.0.1\tlocalhost\n"
        "::1\tlocalhost ip6-localhost ip6-loopback\n"
        "fe00::\tip6-localnet\n"
        "ff00::\tip6-mcastprefix\n"
        "ff02::1\tip6-allnodes\n"
        "ff02::2\tip6-allrouters\n"
        "10.9.8.7\tdb.test\n"
        "172.17.0.2\tweb.corp.test web\n"
    )
    assert render_hostname("web") == "web\n"


def test_without_ipv6_localhost_is_no_ipv6_address():
    assert render_hosts(hostname="web", ipv6=False) == "127.0.0.1\tlocalhost\n"


def test_a_fully_qualified_hostname_also_resolves_by_its_first_label():
    text = render_hosts(hostname="db.corp.test", addresses=["172.17.0.2"])
    assert text.endswith("172.17.0.2\tdb.corp.test db\n")


def test_resolv_conf_inherits_the_host_settings():
    host = "# comment\nnameserver 10.0.0.53 # ours\nsearch a.test b.test\noptions edns0\n"
    assert render_resolv_conf(host) == "nameserver 10.0.0.53\nsearch a.test b.test\noptions edns0\n"


def test_loopback_servers_are_left_out_and_replaced_if_none_is_left():
    both = "nameserver 127.0.0.53\nnameserver 10.0.0.1\n"
    assert list_reachable_nameservers(both) == ["10.0.0.1"]
    assert render_resolv_conf("nameserver ::1\n") == "nameserver 8.8.8.8\nnameserver 8.8.4.4\n"


def test_requested_dns_settings_override_field_by_field():
    text = render_resolv_conf(
        "nameserver 10.0.0.53\nsearch host.test\n",
        servers=["9.8.7.6"],
        search=["corp.test"],
        options=["ndots:3"],
    )
    assert text == "nameserver 9.8.7.6\nsearch corp.test\noptions ndots:3\n"
    assert "search" not in render_resolv_conf("search host.test\n", search=["."])


def test_embedded_server_is_the_only_one():
    text = render_resolv_conf("nameserver 10.0.0.53\n", servers=["9.8.7.6"], embedded=True)
    assert text == "nameserver 127.0.0.11\noptions ndots:0\n"
    assert render_resolv_conf("options ndots:2\n", embedded=True).endswith("options ndots:2\n")


def test_the_hosts_file_is_read_as_it_is_and_a_missing_one_is_empty(tmp_path):
    assert read_host_resolv_conf(tmp_path / "resolv.conf") == ""
    (tmp_path / "resolv.conf").write_text("nameserver 10.0.0.1\n")
    assert read_host_resolv_conf(tmp_path / "resolv.conf") == "nameserver 10.0.0.1\n"
