{{- with .Values.gateways.autoscaling }}
{{- if .enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "switchboard.metadata" (list $ "-gateway") | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ include "switchboard.name" $ }}-gateway}
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ .cpuUtilization }}}}
    {{- range .metrics }}
    - {{ toJson . }}
    {{- end }}
  behavior:
    {{- /* One drain at a time, because the other gateways take its clients. */}}
    scaleDown:
      policies:
        - {type: Pods, value: 1, periodSeconds: {{ add $.Values.gateways.stopDelaySeconds $.Values.gateways.drainSeconds 30 | min 1800 }}}
{{- end }}
{{- end }}
