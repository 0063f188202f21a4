{{- /* Refuses values that do not fit what runs in the cluster. `lookup` finds nothing in `helm template`. */}}
{{- $replicas := int .Values.replicas }}
{{- $isLive := lookup "v1" "Secret" .Release.Namespace "" }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace .Values.name }}
{{- $settings := dig "data" "zoo.cfg" "" $secret | b64dec }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Values.name }}

{{- if and $isLive .Values.tls.enabled (not .Values.tls.optional) (not $settings) }}
{{- fail (printf "tls.enabled needs the Secret %s with a zoo.cfg. For new servers, run `zkstore init --kubernetes %s`, and create the Secret that it writes. For servers without TLS, set tls.enabled=false" .Values.name .Release.Namespace) }}
{{- end }}
{{- if and $settings (not .Values.tls.enabled) }}
{{- fail (printf "the Secret %s is that of servers with TLS; set tls.enabled=true" .Values.name) }}
{{- end }}
{{- $named := regexFindAll "(?m)^server\\.[0-9]+" $settings -1 | len }}
{{- if and $settings (ne $named $replicas) }}
{{- fail (printf "replicas is %d, but the Secret %s names %d servers. Change them with `zkstore init`, and replace the Secret first" $replicas .Values.name $named) }}
{{- end }}
{{- $before := dig "spec" "replicas" 0 $running | int }}
{{- /* The pods start or stop all at once, and one more is down while the others restart. `zkstore init` has this rule too. */}}
{{- $growsTooFast := gt $replicas (mul 2 $before) }}
{{- $shrinksTooFast := gt (sub $before $replicas) (max 0 (sub $replicas 2)) }}
{{- /* A Secret has passed that rule, but several runs of `zkstore init` can add up to half of the pods. */}}
{{- if and $before (or (le (mul 2 $replicas) $before) (and (not $settings) (or $growsTooFast $shrinksTooFast))) }}
{{- fail (printf "from %d pods to %d, the ensemble would lose its majority; change one pod at a time, and do not shrink below three" $before $replicas) }}
{{- end }}
{{- if not (kindIs "bool" .Values.backup.enabled) }}
{{- $cronJob := lookup "batch/v1" "CronJob" .Release.Namespace (printf "%s-backup" .Values.name) }}
{{- if eq .Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $cronJob) }}
{{- fail "this upgrade would stop the backups, because Helm forgets an earlier --set. Write `backup: {enabled: true}` into your values file, or false to stop them" }}
{{- end }}
{{- end }}
{{- if and .Values.backup.enabled (not .Values.tls.enabled) (not .Values.superDigest) }}
{{- fail "backups log in as super, so set superDigest to what `zkstore digest super` prints" }}
{{- end }}
{{- if and .Values.tls.enabled .Values.superDigest }}
{{- fail "with tls.enabled, super's password comes from `zkstore init`; leave out superDigest" }}
{{- end }}
