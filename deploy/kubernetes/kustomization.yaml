# Three nodes with mutual TLS. They need the secret "kommander": see docs/operate/deploy.md#kubernetes.
# They run the key-value server. For your project, add "components: [backup, module]" or "[backup, program]".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kommander
resources:
  - namespace.yaml
  - network.yaml
  - stateful-set.yaml
  - disruption-budget.yaml
images:
  - name: kommander
    newName: registry.example.com/kommander # where you have pushed the image
    newTag: 0.14.0
configMapGenerator:
  - name: kommander-profiles # for `kubectl exec … kommander status`
    files: [profiles.json]
