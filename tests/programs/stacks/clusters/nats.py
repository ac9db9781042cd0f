"""The client of nats.yaml, on the C client of NATS: setup, write KEY, read or is-complete."""
import ctypes
import json
import sys
import time

SERVERS = b"nats://nats1,nats://nats2,nats://nats3"
nats = ctypes.CDLL("libnats.so.3.4")
nats.natsMsg_GetData.restype = nats.natsStatus_GetText.restype = ctypes.c_char_p


def request(subject, body):
    """Returns JetStream's reply. Nothing replies during an election, so clients are expected to try again."""
    deadline = time.monotonic() + 13
    while time.monotonic() < deadline:
        connection, message = ctypes.c_void_p(), ctypes.c_void_p()
        status = nats.natsConnection_ConnectTo(ctypes.byref(connection), SERVERS) or nats.natsConnection_RequestString(
            ctypes.byref(message), connection, subject.encode(), json.dumps(body).encode(), ctypes.c_int64(2000)
        )
        reply = {"error": nats.natsStatus_GetText(status)} if status else json.loads(nats.natsMsg_GetData(message))
        nats.natsConnection_Destroy(connection)
        if "error" not in reply:
            return reply
        time.sleep(0.5)
    sys.exit(str(reply))


match sys.argv[1:]:
    case ["setup"]:
        request("$JS.API.STREAM.CREATE.keys", {"name": "keys", "subjects": ["keys.*"], "num_replicas": 3})
    case ["write", key]:
        request(f"keys.{key}", key)
    case ["read"]:
        for subject in request("$JS.API.STREAM.INFO.keys", {"subjects_filter": "keys.*"})["state"].get("subjects", []):
            print(subject.removeprefix("keys."))
    case ["is-complete"]:
        followers = request("$JS.API.STREAM.INFO.keys", {})["cluster"]["replicas"]
        assert [follower["current"] for follower in followers] == [True, True], followers
    case words:
        sys.exit(f"unknown command: {words}")
