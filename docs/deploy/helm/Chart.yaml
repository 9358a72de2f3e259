apiVersion: v2
name: shoalmq
description: ShoalMQ, a decentralised MQTT broker cluster
type: application
version: 0.14.0
appVersion: "0.14.0"
