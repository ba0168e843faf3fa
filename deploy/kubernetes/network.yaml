# Gives each pod its name. Nodes become ready by finding each other, so the names must exist before.
apiVersion: v1
kind: Service
metadata:
  name: kommander-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: kommander }
  ports:
    - { name: raft, port: 8001, targetPort: raft }
---
# For clients: leads to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kommander
spec:
  selector: { app.kubernetes.io/name: kommander }
  ports:
    - { name: https, port: 7101, targetPort: https }
---
# Only nodes reach the port of the nodes. Add a `from` to the second rule to limit the clients too.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kommander
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: kommander }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 8001 }]
      from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: kommander }
    - ports: [{ port: 7101 }]
