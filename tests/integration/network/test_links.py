"""`--link`, also on a default bridge whose containers don't reach each other otherwise."""

from integration.harness import BUSYBOX, eventually, running_engine


def read_address(engine, name):
    return engine.inspect(name)["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]


def reaches(engine, name):
    asked = engine.docker("exec", name, "nc", "-w1", read_address(engine, "db"), "80", check=False)
    return asked.stdout == "served\n"


def test_a_linked_container_answers_and_no_other():
    with running_engine("--icc=false") as engine:
        serve = "nc -ll -p 80 -e echo served"
        engine.docker("run", "-d", "--name", "db", "--expose", "80", BUSYBOX, "sh", "-c", serve)
        engine.start_idle("web", "--link", "db")
        engine.start_idle("other")
        eventually(lambda: reaches(engine, "web"))
        assert not reaches(engine, "other")
        engine.docker("restart", "-t", "0", "db")
        eventually(lambda: reaches(engine, "web"))
        engine.restart()
        eventually(lambda: reaches(engine, "web"))


def test_links_of_user_defined_networks_may_come_first(engine, no_networks_left):
    engine.docker("network", "create", "net")
    engine.start_idle("web", "--network", "net", "--link", "later:db")
    engine.start_idle("later", "--network", "net")
    assert "later" not in engine.docker("exec", "web", "cat", "/etc/hosts").stdout
    engine.docker("exec", "web", "ping", "-c1", "db")


def test_a_link_to_a_container_in_anothers_network(engine, no_networks_left):
    engine.start_idle("vpn")
    engine.start_idle("web", "--network", "container:vpn")
    hosts = engine.run_script("cat /etc/hosts", "--link", "web:x").stdout
    assert f"{read_address(engine, 'vpn')}\tx " in hosts
