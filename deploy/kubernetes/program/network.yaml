# For visitors, or for your ingress: leads to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: { app.kubernetes.io/name: kommander }
  ports:
    - { name: web, port: 3000, targetPort: web }
---
# The policy "kommander" alone would keep them out.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: kommander }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 3000 }]
