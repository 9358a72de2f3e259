apiVersion: v2
name: shoalmq
description: ShoalMQ, a decentralised MQTT broker cluster
type: application
version: 0.13.0
appVersion: "0.13.0"
