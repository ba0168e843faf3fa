# The pods run a program of your image, here that of examples/blog. It reads the variables of
# stateful-set.yaml, and serves its visitors at port 3000.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [network.yaml]
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: { name: kommander }
      spec:
        template:
          spec:
            containers:
              - name: kommander
                command: [tini, --, node, /app/server.ts]
                ports:
                  - { name: web, containerPort: 3000 }
