# Three servers, which Kubernetes 1.28 or later numbers. Name your image below, and create the Secret first:
#   zkstore init --kubernetes default
#   kubectl create -f ensemble/kubernetes/secret.yaml
#   kubectl apply -f tools/image/kubernetes.yaml
# Clients then connect with TLS at zkstore:2281. With this Secret instead, anybody connects without TLS at zkstore:2181:
#   kubectl create secret generic zkstore --from-literal=ensemble-secret="$(openssl rand -hex 32)"
apiVersion: v1
kind: Service
metadata:
  name: zkstore
  labels: {app: zkstore}
spec:
  selector: {app: zkstore}
  ports:
    - {name: client, port: 2181}
    - {name: client-tls, port: 2281}
---
apiVersion: v1
kind: Service
metadata:
  name: zkstore-headless
  labels: {app: zkstore}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # The servers have to find each other before any of them is ready.
  selector: {app: zkstore}
  ports:
    - {name: client, port: 2181}
    - {name: client-tls, port: 2281}
    - {name: server, port: 2888}
    - {name: http, port: 8080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zkstore
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: zkstore}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zkstore
  labels: {app: zkstore}
spec:
  serviceName: zkstore-headless
  replicas: 3
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  minReadySeconds: 10  # In an upgrade, clients settle before the next server stops.
  selector:
    matchLabels: {app: zkstore}
  template:
    metadata:
      labels: {app: zkstore}
    spec:
      affinity:
        podAntiAffinity:
          # Two servers on one node would fail with it, and lose the quorum. A single-node test cluster
          # needs preferredDuringSchedulingIgnoredDuringExecution, or none of this.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: zkstore}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: zkstore
          image: zkstore
          imagePullPolicy: IfNotPresent
          env:
            - name: ZOO_MY_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # The next two count only if the Secret has no zoo.cfg.
            - name: ZOO_4LW_COMMANDS_WHITELIST
              value: srvr,mntr,hash,dirs,ruok
            - name: ZOO_SERVERS
              value: >-
                server.1=zkstore-1.zkstore-headless:2888:3888;2181
                server.2=zkstore-2.zkstore-headless:2888:3888;2181
                server.3=zkstore-3.zkstore-headless:2888:3888;2181
            - name: ZKSTORE_ENSEMBLE_SECRET
              valueFrom:
                secretKeyRef: {name: zkstore, key: ensemble-secret}
            - name: ZKSTORE_PROFILE
              valueFrom:
                secretKeyRef: {name: zkstore, key: profile-path, optional: true}
          ports:
            - {name: client, containerPort: 2181}
            - {name: client-tls, containerPort: 2281}
            - {name: server, containerPort: 2888}
            - {name: http, containerPort: 8080}
          startupProbe:
            # With ZKSTORE_IMPORT=true the port opens only after the import. This allows it an hour.
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: conf, mountPath: /conf, readOnly: true}
      volumes:
        - name: conf
          secret: {secretName: zkstore, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
