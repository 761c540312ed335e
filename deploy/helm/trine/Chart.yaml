apiVersion: v2
name: trine
description: PostgreSQL or MariaDB on three pods, with quorum commits and automatic failover
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.27.0-0"
