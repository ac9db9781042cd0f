"""The client of the RabbitMQ servers in $HOSTS, on Pika: setup, write KEY, read or is-complete."""
import json
import os
import sys
from urllib.request import Request, urlopen

import pika

HOSTS = os.environ["HOSTS"].split()


def connect():
    servers = [pika.ConnectionParameters(host, socket_timeout=2, stack_timeout=4) for host in HOSTS]
    return pika.BlockingConnection(servers).channel()


match sys.argv[1:]:
    case ["setup"]:
        connect().queue_declare("keys", durable=True, arguments={"x-queue-type": "quorum"})
    case ["write", key]:
        channel = connect()
        channel.confirm_delivery()
        channel.basic_publish("", "keys", key, pika.BasicProperties(delivery_mode=2), mandatory=True)
        channel.connection.close()
    case ["read"]:
        # Messages that are not acknowledged return to the queue.
        channel = connect()
        count = channel.queue_declare("keys", passive=True).method.message_count
        for _, (_, _, body) in zip(range(count), channel.consume("keys")):
            print(body.decode())
        channel.connection.close()
    case ["is-complete"]:
        guest = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="}
        for host in HOSTS:
            queue = json.load(urlopen(Request(f"http://{host}:15672/api/queues/%2F/keys", headers=guest), timeout=10))
            assert len(queue["online"]) == len(HOSTS), (host, queue["online"])
    case words:
        sys.exit(f"unknown command: {words}")
