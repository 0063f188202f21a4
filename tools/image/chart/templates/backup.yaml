{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" .Values.name }}
{{- /*
Most storage classes bind a claim only when its first pod comes, so `--wait` would last until the first backup. Helm does
not wait for a claim that is a hook. So a hook creates it, and the release adopts it at an upgrade that finds it bound.
Without the cluster, as in `helm template`, it is never a hook, because other tools delete hooks.
*/}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace $name }}
{{- $isLive := lookup "v1" "Secret" .Release.Namespace "" }}
{{- if ne (dig "status" "phase" "" $claim) "Pending" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}, app.kubernetes.io/managed-by: {{ .Release.Service -}} }
  annotations:
    helm.sh/resource-policy: keep
    {{- if and $isLive (not $claim) }}
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: hook-failed  # The default would first delete a claim of this name.
    meta.helm.sh/release-name: {{ quote .Release.Name }}
    meta.helm.sh/release-namespace: {{ quote .Release.Namespace }}
    {{- end }}
spec: {{- include "zkstore.claim" .Values.backup.storage | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {app: {{ $name -}} }
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 3000
      template:
        metadata:
          labels: {app: {{ $name -}} }
        spec:
          {{- include "zkstore.pod" . | nindent 10 }}
          restartPolicy: Never
          hostname: {{ $name }}  # It names the draft, so each job reuses the one that a killed job has left.
          containers:
            - name: backup
              {{- include "zkstore.image" . | nindent 14 }}
              command:
                - zkstore
                - backup
                - --keep={{ .Values.backup.keep }}
                - --keep-bytes=1024T  # The volume is theirs alone, so only its free space limits them.
                - --server={{ include "zkstore.connectString" . }}
                - --auth-file=/login/super.auth
                {{- if .Values.tls.enabled }}
                - --ca=/conf/ca.pem
                - --cert=/conf/server.pem
                {{- end }}
                - /backups
              resources: {{- toYaml .Values.backup.resources | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: login, mountPath: /login, readOnly: true}
                - {name: tmp, mountPath: /tmp}
                {{- if .Values.tls.enabled }}
                - {name: conf, mountPath: /conf, readOnly: true}
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ $name -}} }
            - name: login
              secret: {secretName: {{ quote .Values.backup.loginSecret }}, defaultMode: 0440}
            - name: tmp
              emptyDir: {}
            {{- if .Values.tls.enabled }}
            - name: conf
              secret:
                secretName: {{ .Values.name }}
                defaultMode: 0440
                items: [{key: ca.pem, path: ca.pem}, {key: server.pem, path: server.pem}]
            {{- end }}
{{- end }}
