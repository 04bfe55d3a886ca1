from sampan.network.ports.firewall import ContainerLinkRules
from sampan.network.ports.ruleset import LinkRule

ONE = LinkRule("tcp", "172.17.0.2", "172.17.0.3", 80)
TWO = LinkRule("tcp", "172.17.0.2", "172.17.0.4", 80)


class Firewall:
    def __init__(self):
        self.open = set()

    def allow_links(self, links):
        self.open |= set(links)

    def remove_links(self, links):
        self.open -= set(links)


def test_ports_are_open_while_both_containers_run():
    firewall = Firewall()
    linking = ContainerLinkRules(firewall)
    linking.allow("web", "db", [ONE])
    linking.allow("web", "db", [TWO])  # it came back with another address
    assert firewall.open == {TWO}
    linking.forget("cache")
    linking.forget("db")
    linking.forget("web")
    assert firewall.open == set()
