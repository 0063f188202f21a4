apiVersion: v2
name: zkstore
description: An ensemble of zkstore, a coordination server that speaks Apache ZooKeeper's protocol
version: 0.2.0
kubeVersion: ">=1.28.0-0"  # It gives each pod its number as a label.
