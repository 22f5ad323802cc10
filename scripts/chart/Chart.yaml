apiVersion: v2
name: heliograph
description: A Kafka-compatible cluster that is the standby of your Apache Kafka
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
