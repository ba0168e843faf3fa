# A continuous backup in a bucket, because the pods share no disk. The file .env beside this one has
# KOMMANDER_BACKUP_TO and the AWS_ variables: see docs/operate/deploy.md#choose-what-the-pods-run.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
secretGenerator:
  - name: kommander-backup
    envs: [.env]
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
                envFrom:
                  - secretRef: { name: kommander-backup }
