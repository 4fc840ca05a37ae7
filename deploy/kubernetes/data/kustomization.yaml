# Adds a persistent volume to each node in ../base:
#
#     kubectl apply -k deploy/kubernetes/data

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - target: {kind: StatefulSet, name: counter}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --data=/data/counter.db
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: data, mountPath: /data}
      - op: add
        path: /spec/volumeClaimTemplates
        value:
          - metadata: {name: data}
            spec:
              accessModes: [ReadWriteOnce]
              resources: {requests: {storage: 1Gi}}
