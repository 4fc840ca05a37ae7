# Three nodes, each with a volume, that require tokens. See docs/guides/containers.md.

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml]
