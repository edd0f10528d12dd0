apiVersion: v2
name: rollcall
description: A replicated service registry for agents and services
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.25.0-0"
