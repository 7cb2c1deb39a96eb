{{/* Parts that the pods of nodes, gateways and jobs share. */}}

{{/* Metadata of a pod. Takes (list $ VALUES COMPONENT). */}}
{{- define "switchboard.podMetadata" -}}
{{- $values := index . 1 -}}
labels:
  {{- merge (include "switchboard.component" (list (first .) (last .)) | fromYaml) $values.podLabels | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Rights and placement of a pod. Takes (list $ VALUES COMPONENT). */}}
{{- define "switchboard.pod" -}}
{{- $ := first . -}}
{{- $values := index . 1 -}}
{{- $selector := dict "matchLabels" (include "switchboard.component" (list $ (last .)) | fromYaml) -}}
automountServiceAccountToken: false
{{- /* The variables of Services named switchboard-… would look like settings. */}}
enableServiceLinks: false
securityContext:
  {{- /* Without OnRootMismatch, each mount would open the data directory to the group. */}}
  {{- $restricted := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
  {{- mergeOverwrite $restricted $.Values.podSecurityContext | toYaml | nindent 2 }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with $values.spreading }}
topologySpreadConstraints:
  {{- range . }}
  - {{ merge (dict "labelSelector" $selector) . | toJson }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "affinity" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- with get $values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Image, rights and resources of a container. Takes (list $ VALUES). */}}
{{- define "switchboard.container" -}}
{{- $ := first . -}}
name: switchboard
image: {{ printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion | toString) | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ (last .).resources | toJson }}
{{- end }}

{{/* Flags from the `settings` of a component. Kubernetes reads `$$` as `$`. */}}
{{- define "switchboard.flags" -}}
{{- range $key, $value := .settings }}
{{- $texts := list }}
{{- range kindIs "slice" $value | ternary $value (list $value) }}
{{- if not (kindIs "invalid" .) }}
{{- $texts = append $texts (kindIs "string" . | ternary . (toJson .)) }}
{{- end }}
{{- end }}
{{- with join "," $texts }}
- {{ printf "--%s=%s" (replace "_" "-" $key) . | replace "$" "$$" | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* Variables of both roles, and then those of the operator. Takes (list $ VALUES). */}}
{{- define "switchboard.env" -}}
- {name: SWITCHBOARD_CLUSTER_SECRET_FILE, value: /secrets/cluster.secret}
- {name: SWITCHBOARD_METRICS_KEY_FILE, value: /metrics-key/metrics.key}
{{- if ((first .).Values.messageStore).redisSecret }}
- {name: SWITCHBOARD_MESSAGE_STORE_FILE, value: /message-store/url}
{{- end }}
{{- if (last .).tlsSecret }}
- {name: SWITCHBOARD_TLS_CERT_FILE, value: /tls/tls.crt}
- {name: SWITCHBOARD_TLS_KEY_FILE, value: /tls/tls.key}
{{- end }}
{{- range (last .).env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/*
Probes. A missing majority and the load of a state fail only readiness: no restart helps, and a
rollout has to wait. Takes (list VALUES SECONDS), with the delay of the first readiness.
*/}}
{{- define "switchboard.probes" -}}
{{- $scheme := empty (first .).tlsSecret | ternary "HTTP" "HTTPS" -}}
startupProbe:
  httpGet: {path: /livez, port: api, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 300
livenessProbe:
  httpGet: {path: /livez, port: api, scheme: {{ $scheme }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: api, scheme: {{ $scheme }}}
  {{- with int (last .) }}
  initialDelaySeconds: {{ . }}
  {{- end }}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 3
{{- end }}

{{/*
Mounts of both roles. Whole folders, because a `subPath` misses the rotation of a secret. Takes
(list $ VALUES).
*/}}
{{- define "switchboard.volumeMounts" -}}
- {name: secrets, mountPath: /secrets, readOnly: true}
- {name: metrics-key, mountPath: /metrics-key, readOnly: true}
{{- if ((first .).Values.messageStore).redisSecret }}
- {name: message-store, mountPath: /message-store, readOnly: true}
{{- end }}
{{- if (last .).tlsSecret }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- range (last .).volumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Volume with metrics.key or upstream.secret. Takes (list $ KEY). */}}
{{- define "switchboard.volumeWith" -}}
- name: {{ last . | replace "." "-" }}
  secret:
    secretName: {{ include "switchboard.secretWith" . | quote }}
    defaultMode: 288
    items: [{key: {{ last . }}, path: {{ last . }}}]
{{- end }}

{{/* Volumes of both roles. Takes (list $ VALUES KEYS), with keys of the Secret. */}}
{{- define "switchboard.volumes" -}}
{{- $values := index . 1 -}}
- name: secrets
  secret:
    secretName: {{ include "switchboard.secret" (first .) | quote }}
    defaultMode: 288 # 0440
    items:
      {{- range last . }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{ include "switchboard.volumeWith" (list (first .) "metrics.key") }}
{{- $store := (first .).Values.messageStore | default dict }}
{{- with $store.redisSecret }}
- name: message-store
  secret:
    secretName: {{ quote . }}
    defaultMode: 288
    items: [{key: {{ $store.redisSecretKey | default "url" | quote }}, path: url}]
{{- end }}
{{- with $values.tlsSecret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}
{{- range $values.volumes }}
- {{ toJson . }}
{{- end }}
{{- end }}
