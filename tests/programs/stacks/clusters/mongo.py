"""The client of mongo.yaml, on PyMongo: setup, write KEY, read or is-complete."""
import sys

from pymongo import MongoClient

HOSTS = ["mongo1", "mongo2", "mongo3"]
cluster = MongoClient(HOSTS, replicaSet="rs0", w="majority", connect=False, connectTimeoutMS=3000)

match sys.argv[1:]:
    case ["setup"]:
        first = MongoClient(HOSTS[0], directConnection=True)
        if "setName" not in first.admin.command("hello"):
            # The priority makes the first member the primary, so that the first failover needs an election.
            members = [{"_id": i, "host": host, "priority": 1 if i else 2} for i, host in enumerate(HOSTS)]
            first.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
    case ["write", key]:
        cluster.test.keys.insert_one({"_id": int(key)})
    case ["read"]:
        for document in cluster.test.keys.find():
            print(document["_id"])
    case ["is-complete"]:
        states = [member["stateStr"] for member in cluster.admin.command("replSetGetStatus")["members"]]
        assert states == ["PRIMARY", "SECONDARY", "SECONDARY"], states
    case words:
        sys.exit(f"unknown command: {words}")
