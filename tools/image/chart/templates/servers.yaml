{{- $name := .Values.name }}
{{- $mayBePlain := or (not .Values.tls.enabled) .Values.tls.optional }}
{{- $waitSeconds := ge (int .Values.replicas) 3 | ternary (int .Values.rollout.waitSeconds) 0 }}
{{- if .Values.tls.optional }}
# Servers that Kubernetes 1.28 or later numbers. Name your image below, and create the Secret first:
#   zkstore init --kubernetes default
#   kubectl create -f ensemble/kubernetes/secret.yaml
#   kubectl apply -f tools/image/kubernetes.yaml
# Clients then connect with TLS at zkstore:2281. With this Secret instead, anybody connects without TLS at zkstore:2181:
#   kubectl create secret generic zkstore --from-literal=ensemble-secret="$(openssl rand -hex 32)"
# This file comes from the chart:
#   helm template zkstore tools/image/chart --set tls.optional=true > tools/image/kubernetes.yaml
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name -}} }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name -}} }
spec:
  selector: {app: {{ $name -}} }
  ports: {{- include "zkstore.clientPorts" . | trim | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {app: {{ $name -}} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # The servers have to find each other before any of them is ready.
  selector: {app: {{ $name -}} }
  ports: {{- include "zkstore.clientPorts" . | trim | nindent 4 }}
    - {name: server, port: 2888}
    - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app: {{ $name -}} }
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicas }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel  # No server is ready before a majority runs.
  minReadySeconds: 10  # In an upgrade, clients settle before the next server stops.
  selector:
    matchLabels: {app: {{ $name -}} }
  template:
    metadata:
      labels: {app: {{ $name -}} }
    spec:
      {{- include "zkstore.pod" . | nindent 6 }}
      {{- if .Values.separateNodes }}
      affinity:
        podAntiAffinity:
          # Two servers on one node would fail with it, and lose the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: {{ $name -}} }
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add $waitSeconds 60 }}
      containers:
        - name: zkstore
          {{- include "zkstore.image" . | nindent 10 }}
          env:
            - name: ZOO_MY_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- if $mayBePlain }}
            # The next three count only if the Secret has no zoo.cfg.
            - name: ZOO_PORT_NUMBER
              value: "2181"
            - name: ZOO_4LW_COMMANDS_WHITELIST
              value: srvr,mntr,hash,dirs,ruok
            # With client ports in these lines, Curator would switch to these names, which other namespaces cannot resolve.
            - name: ZOO_SERVERS
              value: >-
                {{- range until (int .Values.replicas) }}
                server.{{ add1 . }}={{ $name }}-{{ add1 . }}.{{ $name }}-headless:2888:3888
                {{- end }}
            {{- end }}
            # The other pods begin no ensemble without this one, so new pods wait for the ensemble that exists.
            - name: ZKSTORE_FOUNDERS
              value: "1"
            - name: ZKSTORE_ENSEMBLE_SECRET
              valueFrom:
                secretKeyRef: {name: {{ $name }}, key: ensemble-secret}
            {{- if .Values.tls.enabled }}
            - name: ZKSTORE_PROFILE
              valueFrom:
                secretKeyRef: {name: {{ $name }}, key: profile-path, optional: {{ .Values.tls.optional -}} }
            {{- end }}
            {{- with .Values.superDigest }}
            - name: ZKSTORE_SUPER_DIGEST
              value: {{ quote . }}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports: {{- include "zkstore.clientPorts" . | replace "port:" "containerPort:" | trim | nindent 12 }}
            - {name: server, containerPort: 2888}
            - {name: http, containerPort: 8080}
          {{- if $waitSeconds }}
          lifecycle:
            # A rollout deletes a pod even while another is down. So the server goes on until the others can do without
            # it. It does not wait if it has no leader anyway, or if the whole ensemble is deleted with its Service.
            preStop:
              exec:
                command:
                  - timeout
                  - "{{ $waitSeconds }}"
                  - sh
                  - -c
                  - |
                    until zkstore status --ok-to-stop "$ZOO_MY_ID"; do
                      curl -fs -m 5 --retry 3 http://127.0.0.1:8080/readyz || exit 0
                      getent hosts {{ $name }}-headless || { sleep 5; getent hosts {{ $name }}-headless; } || exit 0
                      sleep 5
                    done > /dev/null 2>&1
          {{- end }}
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: conf, mountPath: /conf, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: conf
          secret: {secretName: {{ $name }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "zkstore.claim" .Values.storage | nindent 8 }}
