apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kommander
spec:
  replicas: 3
  serviceName: kommander-nodes
  podManagementPolicy: Parallel # no node becomes ready alone
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: { app.kubernetes.io/name: kommander }
  template:
    metadata:
      labels: { app.kubernetes.io/name: kommander }
    spec:
      terminationGracePeriodSeconds: 35 # preStop, and 30 s for the node
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app.kubernetes.io/name: kommander }
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: kommander }
      containers:
        - name: kommander
          image: kommander
          env:
            - name: KOMMANDER_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: KOMMANDER_ADVERTISE
              value: $(KOMMANDER_NODE_ID).kommander-nodes:8001
            # Three pods form the cluster, and further ones join it.
            - name: KOMMANDER_BOOTSTRAP_EXPECT
              value: "3"
            - name: KOMMANDER_JOIN
              value: kommander-0.kommander-nodes:8001,kommander-1.kommander-nodes:8001,kommander-2.kommander-nodes:8001
            # Spreads the leaders again after an update.
            - name: KOMMANDER_BALANCE
              value: "true"
            - name: KOMMANDER_SECURITY
              value: mtls
            - name: KOMMANDER_TLS_CA
              value: /credentials/ca.pem
            - name: KOMMANDER_TLS_CERTIFICATE
              value: /credentials/$(KOMMANDER_NODE_ID).pem
            - name: KOMMANDER_TLS_KEY
              value: /credentials/$(KOMMANDER_NODE_ID).key
            - name: KOMMANDER_HTTP_SECURITY
              value: tls
            - name: KOMMANDER_HTTP_TOKEN_FILE
              value: /credentials/tokens
            - name: KOMMANDER_PROFILE_FILE
              value: /profiles/profiles.json
          ports:
            - { name: https, containerPort: 7101 }
            - { name: raft, containerPort: 8001 }
          startupProbe:
            httpGet: { path: /healthz, port: https, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # Does not depend on other nodes: a restart cannot bring a quorum back.
          livenessProbe:
            httpGet: { path: /healthz, port: https, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Passes when the node has caught up. Three failures outlast an election.
          readinessProbe:
            httpGet: { path: /readyz, port: https, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep: { seconds: 5 } # until the service sends no new connections
          # Keys and values are held in memory, and the image sizes the heap from the limit.
          # A CPU limit would delay heartbeats.
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            - { name: credentials, mountPath: /credentials, readOnly: true }
            - { name: profiles, mountPath: /profiles, readOnly: true }
      volumes:
        - name: tmp
          emptyDir: {}
        - name: credentials
          secret: { secretName: kommander, defaultMode: 288 } # r--r-----
        - name: profiles
          configMap: { name: kommander-profiles }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
