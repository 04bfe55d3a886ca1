import pytest

from sampan.engine.containers.record import Health, HealthResult
from sampan.engine.containers.run import health_rules
from sampan.engine.containers.run.health_rules import apply_result, choose_delay_ns, make_probe
from sampan.wire.containers import HealthConfig

SECOND = 10**9


def _probe(**fields):
    return make_probe(HealthConfig(Test=["CMD", "true"], **fields), None)


def _result(code, at_s=0):
    return HealthResult(int(at_s * SECOND), int(at_s * SECOND), code, "")


@pytest.mark.parametrize("config", [None, HealthConfig(Test=["NONE"]), HealthConfig(Test=["WHAT"])])
def test_absent_none_and_unknown_kinds_mean_no_probe(config):
    assert make_probe(config, None) is None


def test_shell_form_uses_the_images_shell():
    config = HealthConfig(Test=["CMD-SHELL", "test -f /ok"])
    assert make_probe(config, None).argv == ("/bin/sh", "-c", "test -f /ok")
    assert make_probe(config, ["/bin/ash", "-c"]).argv[0] == "/bin/ash"


def test_defaults_match_docker():
    probe = _probe()
    assert (probe.interval_ns, probe.timeout_ns, probe.retries) == (30 * SECOND, 30 * SECOND, 3)


def test_unhealthy_after_as_many_failures_in_a_row_as_retries():
    probe = _probe(Retries=2)
    health = Health()
    for code, wanted in ((1, ("starting", 1)), (1, ("unhealthy", 2)), (0, ("healthy", 0))):
        health = apply_result(health, _result(code), probe, age_ns=0)
        assert (health.status, health.failing_streak) == wanted


def test_failures_inside_the_start_period_do_not_count():
    probe = _probe(Retries=1, StartPeriod=10 * SECOND)
    assert apply_result(Health(), _result(1), probe, age_ns=5 * SECOND).status == "starting"
    assert apply_result(Health(), _result(1), probe, age_ns=11 * SECOND).status == "unhealthy"


def test_start_interval_applies_only_while_starting():
    probe = _probe(StartPeriod=10 * SECOND, StartInterval=SECOND)
    assert choose_delay_ns(Health(), probe, age_ns=SECOND) == SECOND
    healthy = Health("healthy")
    assert choose_delay_ns(healthy, probe, age_ns=SECOND) == 30 * SECOND


def test_only_five_results_are_kept():
    health = Health()
    for number in range(7):
        health = apply_result(health, _result(0, at_s=number), _probe(), age_ns=0)
    assert [result.started_ns // SECOND for result in health.log] == [2, 3, 4, 5, 6]


def test_an_image_cannot_set_a_probe_interval_below_the_minimum():
    for nonsense in (-5, 1):
        probe = _probe(Interval=nonsense, Timeout=nonsense, StartInterval=nonsense, Retries=-1)
        assert probe == _probe()


def test_the_beginning_of_what_a_probe_prints_is_kept():
    assert health_rules.decode_output(b"x" * 4097) == "x" * 4096 + "..."
    assert health_rules.decode_output(b"x" * 4096) == "x" * 4096


def test_a_timeout_reports_its_limit_and_the_probe_output():
    assert health_rules.describe_timeout(50_000_000, "") == "Health check exceeded timeout (50ms)"
    assert (
        health_rules.describe_timeout(90 * SECOND, "hm")
        == "Health check exceeded timeout (1m30s): hm"
    )


def test_an_update_probes_early_and_backs_off_to_once_a_second():
    pauses_s = [
        health_rules.choose_eager_delay_ns(Health(), age_ns=age_s * SECOND) / SECOND
        for age_s in (0, 1, 2, 60)
    ]
    assert pauses_s == [0.1, 0.5, 1, 1]
    assert health_rules.choose_eager_delay_ns(Health("healthy"), age_ns=0) == SECOND
