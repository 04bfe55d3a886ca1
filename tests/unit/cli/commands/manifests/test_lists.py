import json

import msgspec

from sampan.cli.commands.manifests.lists import RemoteManifestList, encode_list


def test_a_manifest_list_is_shown_completely_for_any_digest_algorithm():
    entry = {"mediaType": "a", "size": 5, "digest": f"sha512:{'a' * 128}", "platform": None}
    listed = msgspec.json.decode(json.dumps({"manifests": [entry]}), type=RemoteManifestList)
    shown = json.loads(encode_list(listed.manifests)[1])["manifests"]
    assert [entry["digest"] for entry in shown] == [entry["digest"]]
