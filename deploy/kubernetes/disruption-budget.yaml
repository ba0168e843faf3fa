# A drain evicts a ready node only while all others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kommander
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: kommander }
