{{- /* Command on the volumes of a stopped node. A Job can't change, so its name has a hash. */}}
{{- $nodes := .Values.nodes }}
{{- if $nodes.job.command }}
{{- $volumes := ternary (list "data" "backups") (list "data") $nodes.backups.enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "switchboard.metadata" (list . (printf "-job-%s" (toJson $nodes.job | sha256sum | trunc 6))) | nindent 2 }}
    app.kubernetes.io/component: job
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "switchboard.podMetadata" (list . $nodes "job") | nindent 6 }}
    spec:
      {{- include "switchboard.pod" (list . $nodes "job") | nindent 6 }}
      restartPolicy: Never
      containers:
        - {{ include "switchboard.container" (list . $nodes) | indent 10 | trim }}
          args: {{ $nodes.job.command | replace "$" "$$" | splitList " " | compact | toJson }}
          volumeMounts:
            {{- range $volumes }}
            - {name: {{ . }}, mountPath: /{{ . }}}
            {{- end }}
      volumes:
        {{- range $volumes }}
        - name: {{ . }}
          persistentVolumeClaim: {claimName: {{ . }}-{{ include "switchboard.name" $ }}-node-{{ $nodes.job.node }}}
        {{- end }}
{{- end }}
