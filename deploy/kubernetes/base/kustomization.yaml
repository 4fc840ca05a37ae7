# Three in-memory nodes. Push the image to a registry that your cluster can pull from, then:
#
#     openssl rand -hex 32 > secret
#     kubectl create secret generic counter --from-file=secret
#     kubectl apply -k deploy/kubernetes/base

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml]
