apiVersion: v2
name: ferromq
description: FerroMQ, a drop-in replacement for Apache RocketMQ's servers
type: application
version: 0.9.0
appVersion: "0.9.0"
kubeVersion: ">=1.23.0-0"
