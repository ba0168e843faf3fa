# The pods serve a module of your image, here that of examples/blog.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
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
                args: [serve, /app/blog.ts]
