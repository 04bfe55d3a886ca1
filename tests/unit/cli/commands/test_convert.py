"""`convert`: which words are files and which services."""


def test_a_positional_argument_is_a_file_or_else_a_service(sampan, write):
    write("boat.yaml", "services: {web: {image: web}, cache: {image: cache}}\n")
    status, out, _ = sampan("convert --to kubernetes boat.yaml web")
    assert (status, "image: web" in out, "image: cache" in out) == (0, True, False)
    assert "no such service: no.yaml" in sampan.refusal("convert --to ecs -f boat.yaml no.yaml")


def test_a_project_without_services_produces_no_manifest(sampan, write):
    write("boat.yaml", "services: {web: {image: web, profiles: [later]}}\n")
    assert sampan("convert --to kubernetes boat.yaml") == (1, "", "no service selected\n")
