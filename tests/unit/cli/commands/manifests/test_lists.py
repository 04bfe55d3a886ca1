import json

import msgspec

from sampan.cli.commands.manifests.lists import RemoteManifestList, encode_list


def test_a_registrys_list_is_shown_whole_whatever_its_digests_are_made_by():
    entry = {"mediaType": "a", "size": 5, "digest": f"sha512:{'a' * 128}", "platform": None}
    listed = msgspec.json.decode(json.dumps({"manifests": [entry]}), type=RemoteManifestList)
    shown = json.loads(encode_list(listed.manifests)[1])["manifests"]
    assert [entry["digest"] for entry in shown] == [entry["digest"]]
