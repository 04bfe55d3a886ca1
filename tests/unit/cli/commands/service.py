"""A service as the engine tells it."""

DIGEST = "sha256:" + "d" * 64
SERVICE = {
    "ID": "svc1aaaaaaaaaaaaaaaaaaaaa",
    "Version": {"Index": 10},
    "CreatedAt": "2026-01-01T00:00:00Z",
    "UpdatedAt": "2026-01-01T00:00:00Z",
    "Spec": {
        "Name": "web",
        "Labels": {"old": "1"},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "nginx:latest", "Env": ["A=1", "B=2"]},
            "ForceUpdate": 0,
            "Runtime": "container",
        },
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "vip"},
    },
    "Endpoint": {"Spec": {}},
}
TASK = {
    "ID": "tsk1aaaaaaaaaaaaaaaaaaaaa",
    "CreatedAt": "2026-01-01T00:00:02Z",
    "Spec": {"ContainerSpec": {"Image": "nginx:latest@" + DIGEST}},
    "ServiceID": SERVICE["ID"],
    "Slot": 1,
    "NodeID": "n1",
    "Status": {"State": "running", "Timestamp": "2026-01-01T00:00:03Z", "PortStatus": {}},
    "DesiredState": "running",
}
NODE = {
    "ID": "n1",
    "Version": {"Index": 9},
    "Spec": {"Labels": {}, "Role": "worker", "Availability": "active"},
    "Description": {"Hostname": "host1", "Engine": {"EngineVersion": "28"}, "TLSInfo": {}},
    "Status": {"State": "ready", "Addr": "10.0.0.1"},
    "ManagerStatus": {"Leader": True, "Reachability": "reachable", "Addr": "10.0.0.1:2377"},
}
