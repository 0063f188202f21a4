---
# Source: zkstore/templates/servers.yaml
# Servers that Kubernetes 1.28 or later numbers. Name your image below, and create the Secret first:
#   zkstore init --kubernetes default
#   kubectl create -f ensemble/kubernetes/secret.yaml
#   kubectl apply -f tools/image/kubernetes.yaml
# Clients then connect with TLS at zkstore:2281. With this Secret instead, anybody connects without TLS at zkstore:2181:
#   kubectl create secret generic zkstore --from-literal=ensemble-secret="$(openssl rand -hex 32)"
# This file comes from the chart:
#   helm template zkstore tools/image/chart --set tls.optional=true > tools/image/kubernetes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zkstore
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: zkstore}
---
# Source: zkstore/templates/servers.yaml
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
# Source: zkstore/templates/servers.yaml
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
# Source: zkstore/templates/servers.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zkstore
  labels: {app: zkstore}
spec:
  serviceName: zkstore-headless
  replicas: 3
  ordinals: {start: 1}
  podManagementPolicy: Parallel  # No server is ready before a majority runs.
  minReadySeconds: 10  # In an upgrade, clients settle before the next server stops.
  selector:
    matchLabels: {app: zkstore}
  template:
    metadata:
      labels: {app: zkstore}
    spec:
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Two servers on one node would fail with it, and lose the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: zkstore}
      terminationGracePeriodSeconds: 3660
      containers:
        - name: zkstore
          image: zkstore
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: ZOO_MY_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # The next three count only if the Secret has no zoo.cfg.
            - name: ZOO_PORT_NUMBER
              value: "2181"
            - name: ZOO_4LW_COMMANDS_WHITELIST
              value: srvr,mntr,hash,dirs,ruok
            # With client ports in these lines, Curator would switch to these names, which other namespaces cannot resolve.
            - name: ZOO_SERVERS
              value: >-
                server.1=zkstore-1.zkstore-headless:2888:3888
                server.2=zkstore-2.zkstore-headless:2888:3888
                server.3=zkstore-3.zkstore-headless:2888:3888
            # The other pods begin no ensemble without this one, so new pods wait for the ensemble that exists.
            - name: ZKSTORE_FOUNDERS
              value: "1"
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
          lifecycle:
            # A rollout deletes a pod even while another is down. So the server goes on until the others can do without
            # it. It does not wait if it has no leader anyway, or if the whole ensemble is deleted with its Service.
            preStop:
              exec:
                command:
                  - timeout
                  - "3600"
                  - sh
                  - -c
                  - |
                    until zkstore status --ok-to-stop "$ZOO_MY_ID"; do
                      curl -fs -m 5 --retry 3 http://127.0.0.1:8080/readyz || exit 0
                      getent hosts zkstore-headless || { sleep 5; getent hosts zkstore-headless; } || exit 0
                      sleep 5
                    done > /dev/null 2>&1
          startupProbe:
            # With ZKSTORE_IMPORT=true the port opens only after the import. This allows it an hour.
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            failureThreshold: 720
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: conf, mountPath: /conf, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: conf
          secret: {secretName: zkstore, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
