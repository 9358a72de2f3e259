# A device with Paho for Python. It echoes each request once a line has arrived on its standard input.
import queue
import sys

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

port, version, topic = sys.argv[1:]
requests = queue.Queue()
client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5 if version == "5" else mqtt.MQTTv311)
client.on_connect = lambda *_: client.subscribe(topic)
client.on_subscribe = lambda *_: print("subscribed", flush=True)
client.on_message = lambda _client, _data, message: requests.put(message)
client.connect("127.0.0.1", int(port), keepalive=600)
client.loop_start()
sys.stdin.readline()
while True:
    request = requests.get()
    if version == "5":
        properties = Properties(PacketTypes.PUBLISH)
        properties.CorrelationData = request.properties.CorrelationData
        client.publish(request.properties.ResponseTopic, request.payload, properties=properties)
    else:
        client.publish(topic + "/result", request.payload)
