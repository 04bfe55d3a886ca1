from arch.deploy_records import MODULE, render_module


def test_the_clients_deploy_records_match_the_wire_records():
    assert MODULE.read_text() == render_module(), "run `python -m arch.deploy_records` in tests/"
