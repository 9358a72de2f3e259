# A program with Paho for Python. real-clients.test.ts describes its arguments.
import os
import sys
import threading
from urllib.parse import urlparse

import paho.mqtt.client as mqtt

role, address, version, qos, topic, ca_file = sys.argv[1:]
url = urlparse(address)
client = mqtt.Client(
    mqtt.CallbackAPIVersion.VERSION2,
    protocol=mqtt.MQTTv5 if version == "5" else mqtt.MQTTv311,
    transport="websockets" if url.scheme.startswith("ws") else "tcp",
)
if url.scheme == "wss":
    client.tls_set(ca_file)
connected = threading.Event()
client.on_connect = lambda *_: connected.set()
client.on_disconnect = lambda *_: os._exit(1)
client.on_message = lambda _client, _data, message: print(message.payload.decode(), flush=True)
threading.excepthook = lambda failure: (print(failure.exc_value, file=sys.stderr), os._exit(1))
client.connect(url.hostname, url.port, keepalive=600)
client.loop_start()
connected.wait()
if role == "subscribe":
    client.subscribe(topic, int(qos))
for line in sys.stdin:
    client.publish(topic, line.rstrip("\n"), int(qos))
