apiVersion: v2
name: shoalmq
description: ShoalMQ, a decentralised MQTT broker cluster
type: application
version: 0.12.0
appVersion: "0.12.0"
