# Removes the tokens from ../base, so that any pod can read and delete every counter. The pods then
# start only if you also set COUNTER_INSECURE. See docs/guides/containers.md.

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: counter}
      spec:
        template:
          spec:
            containers:
              - name: counter
                env: [{name: COUNTER_TOKEN_FILE, $patch: delete}]
