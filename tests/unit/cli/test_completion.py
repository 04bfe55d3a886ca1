"""What `sampan __complete` offers at each place of a command line, and the scripts that ask it."""

import pytest

CONTAINERS = [
    {"Names": ["/web"], "Image": "nginx", "Status": "Up 1 hour", "State": "running"},
    {"Names": ["/old"], "Image": "busybox", "Status": "Exited (0)", "State": "exited"},
]


@pytest.fixture
def words(engine, sampan):
    """`words("rm ")`: the candidates without descriptions, then what else may come."""
    engine.on("GET", "/containers/json", CONTAINERS)
    engine.on("GET", "/images/json", [{"RepoTags": ["nginx:latest", "reg:5000/x:1"]}])
    engine.on("GET", "/networks", [{"Name": "back", "Driver": "bridge"}])
    engine.on("GET", "/volumes", {"Volumes": [{"Name": "data", "Driver": "local"}]})

    template = {"ContainerSpec": {"Image": "nginx:latest@sha256:1"}}
    labels = {"com.docker.stack.namespace": "shop"}
    service = {"Name": "shop_web", "Labels": labels, "TaskTemplate": template}
    engine.on("GET", "/services", [{"Spec": service}])
    task = {"ID": "t1", "Spec": template, "Status": {"State": "running"}}
    engine.on("GET", "/tasks", [task])
    node = {"Description": {"Hostname": "master"}, "Spec": {"Role": "manager"}}
    engine.on("GET", "/nodes", [node])
    engine.on("GET", "/secrets", [{"Spec": {"Name": "password"}}])
    engine.on("GET", "/configs", [{"Spec": {"Name": "settings"}}])

    def run(line):
        status, out, errors = sampan("__complete", *line.split(" "))
        assert (status, errors) == (0, "")
        return [row.partition("\t")[0] for row in out.splitlines()]

    return run


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("vol", "volume :none"),
        ("__c", ":none"),
        ("volume r", "rename rm rollback :none"),
        ("volume nosuch ", ":none"),
        ("nosuch ", ":none"),
        ("--tlsc", "--tlscacert --tlscert :none"),
        ("--tlskey ", ":files"),
        ("rm ", "old web :none"),
        ("rm -f web ", "old web :none"),
        ("container rm w", "web :none"),
        ("stop ", "web :none"),
        ("start ", "old :none"),
        ("exec -it ", "web :none"),
        ("exec -e A=b web l", ":files"),
        ("exec web -", ":files"),
        ("run --na", "--name :none"),
        ("run --network ", "back :none"),
        ("run --network=b", "--network=back :none"),
        ("run --name ", ":none"),
        ("run --rm -p80:80 n", "nginx nginx:latest :none"),
        ("run -v d", "data: :files"),
        ("run --restart un", "unless-stopped :none"),
        ("rmi reg:5000/", "reg:5000/x:1 :none"),
        ("network connect ", "back :none"),
        ("network connect back ", "old web :none"),
        ("cp w", "web: :files"),
        ("build -t x ", ":folders"),
        ("kill --signal SIGKI", "SIGKILL :none"),
        ("completion ", "bash fish zsh :none"),
        ("logs web ", ":none"),
        ("swarm join-t", "join-token :none"),
        ("swarm join-token ", "manager worker :none"),
        ("swarm init --advertise", "--advertise-addr :none"),
        ("swarm init --availability dr", "drain :none"),
        ("node promote master ", "master :none"),
        ("node update --role w", "worker :none"),
        ("node ps m", "master :none"),
        ("service create --with", "--with-registry-auth :none"),
        ("service create ngi", "nginx nginx:latest :none"),
        ("service create --secret ", "password :none"),
        ("service create --config ", "settings :none"),
        ("--config ", ":folders"),
        ("service create --mode rep", "replicated replicated-job :none"),
        ("service update --network-add b", "back :none"),
        ("service update s", "shop_web :none"),
        ("service scale s", "shop_web= :nospace"),
        ("service logs ", "shop_web t1 :none"),
        ("stack deploy -c ", ":files"),
        ("stack rm ", "shop :none"),
        ("secret rm ", "password :none"),
        ("secret create new ", ":files"),
        ("config inspect ", "settings :none"),
        ("convert --to ", "ecs kubernetes :none"),
        ("hub ", "audit copy gc logins org rules user :none"),
        ("hub user p", "passwd :none"),
        ("hub --list", "--listen :none"),
        ("hub user add --pass", "--password-stdin :none"),
        ("compose u", "unpause up :none"),
        ("compose --proj", "--project-directory --project-name :none"),
        ("compose -f ", ":files"),
        ("compose up --force-r", "--force-recreate :none"),
        ("compose -p x logs -f ", ":none"),
        ("compose uup ", ":none"),
    ],
)
def test_candidates(words, line, expected):
    assert words(line) == expected.split()


@pytest.mark.parametrize(
    ("line", "expected", "hidden"),
    [
        ("", "run ps network system completion", "__complete"),
        ("inspect ", "web nginx back data :none", ":files"),
        ("run --", "--publish --health-on-failure --help", "--cpu-percent"),
        ("run --health-on-failure=", ":none", ":files"),
    ],
)
def test_long_lists_have_all_kinds_but_nothing_hidden(words, line, expected, hidden):
    assert {*expected.split(), hidden} - set(words(line)) == {hidden}


def test_descriptions_follow_a_tab(engine, sampan):
    engine.on("GET", "/containers/json", CONTAINERS)
    assert sampan("__complete", "stop", "").out == "web\tnginx, Up 1 hour\n:none\n"


def test_the_engine_given_on_the_command_line_is_queried(words, engine):
    assert words("-H unix:///nosuch.sock rm ") == [":none"]
    assert words(f"-H {engine.address} rm w") == ["web", ":none"]


def test_services_come_from_the_project_given_on_the_command_line(words, write):
    text = "services: {web: {image: a}, worker: {image: b, profiles: [more]}, db: {image: c}}"
    write("compose.yaml", text)
    assert words("compose logs ") == ["db", "web", "worker", ":none"]
    assert words("compose up web w") == ["web", "worker", ":none"]
    assert words("compose scale w") == ["web=", "worker=", ":nospace"]
    assert words("compose cp d") == ["db:", ":files"]
    assert words("compose exec web l") == [":files"]
    write("other.yaml", "services: {dock: {image: a}}")
    assert words("compose -f other.yaml stop d") == ["dock", ":none"]


def test_unknown_shell_is_refused(sampan):
    said = sampan.refusal("completion", "tcsh")
    assert said == ("unsupported shell 'tcsh': must be one of bash, zsh, fish\n")
