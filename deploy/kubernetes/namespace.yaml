apiVersion: v1
kind: Namespace
metadata:
  name: kommander
  labels:
    pod-security.kubernetes.io/enforce: restricted
