# Adds a persistent volume to each node in ../base:
#
#     kubectl apply -k deploy/kubernetes/data
#
# If ../base is already running, Kubernetes rejects that command, because a StatefulSet cannot gain
# volumes. Deleting the StatefulSet with its pods would lose the counts, which are only in memory.
# Instead, replace it while the pods keep running, and then replace the pods in ascending order.
# A new pod is ready once it has copied all counts from the others.
#
#     kubectl delete statefulset counter --cascade=orphan
#     kubectl apply -k deploy/kubernetes/data
#     for pod in counter-0 counter-1 counter-2; do
#         kubectl delete pod $pod
#         until kubectl wait --for=condition=Ready pod/$pod; do sleep 1; done
#     done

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
              resources: {requests: {storage: 8Gi}}
