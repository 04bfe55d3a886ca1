import pytest

from sampan.lib.text.flags import Flag, FlagError, parse

FLAGS = (
    Flag("-a, --all"),
    Flag("-i, --interactive"),
    Flag("-t, --tty"),
    Flag("-p, --publish list"),
    Flag("--name string"),
    Flag("-m, --memory bytes"),
    Flag("--cpus decimal"),
    Flag("--wait duration"),
    Flag("--alias strings"),
    Flag("--pause", default=True),
    Flag("--swap swap"),
)


@pytest.mark.parametrize(
    ("line", "values", "rest"),
    [
        ("-it image", {"interactive": True, "tty": True, "all": False, "pause": True}, "image"),
        ("-p80:80 -p=1:2 --name=x", {"publish": ["80:80", "1:2"], "name": "x"}, ""),
        ("-itp 80", {"publish": ["80"]}, ""),
        ("x -a y", {"all": True}, "x y"),
        ("-a -- -i", {"interactive": False}, "-i"),
        ("-", {}, "-"),
        ("--pause=false", {"pause": False}, ""),
        ("--memory=64m --wait=1m30s", {"memory": 64 << 20, "wait": 90 * 10**9}, ""),
        ("--cpus=1.5 --swap=-1", {"cpus": 1_500_000_000, "swap": -1}, ""),
        ("--cpus=.5", {"cpus": 500_000_000}, ""),
        ("--alias=a,b --alias c -p 1,2", {"alias": ["a", "b", "c"], "publish": ["1,2"]}, ""),
    ],
)
def test_arguments_are_parsed_like_go_pflag(line, values, rest):
    flags, others = parse(FLAGS, line.split())
    read = {bool: flags.get_bool, list: flags.get_list, str: flags.get_text, int: flags.get_int}
    assert {name: read[type(value)](name) for name, value in values.items()} == values
    assert others == rest.split()


def test_without_interspersing_the_first_argument_ends_flags():
    flags, rest = parse(FLAGS, ["-i", "image", "ls", "-a"], interspersed=False)
    assert (flags.get_bool("all"), rest) == (False, ["image", "ls", "-a"])


@pytest.mark.parametrize("word", ["--nosuch", "-Z", "---a", "--=a", "--memory=1x", "--cpus=x"])
def test_refused(word):
    with pytest.raises(FlagError):
        parse(FLAGS, [word])


def test_filters_collect_values_by_key():
    flags, _ = parse((Flag("-f, --filter filter"),), ["-f", "label=a=b", "-f", "LABEL=c"])
    assert flags.get_filters() == {"label": ["a=b", "c"]}
