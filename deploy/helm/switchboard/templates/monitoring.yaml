{{- /* files/ has links to deploy/monitoring; `helm package` copies their targets. */}}
{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
{{- $monitor := . }}
{{- range $component, $values := dict "node" $.Values.nodes "gateway" $.Values.gateways }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "switchboard.metadata" (list $ (printf "-%s" $component)) | nindent 2 }}
    {{- with $monitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- /* Nodes and gateways of a release form one job. */}}
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels: {{- include "switchboard.component" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: api
      interval: {{ quote $monitor.interval }}
      authorization:
        credentials: {name: {{ include "switchboard.secretWith" (list $ "metrics.key") | quote }}, key: metrics.key}
      {{- if $values.tlsSecret }}
      scheme: https
      tlsConfig: {{ toJson $monitor.tlsConfig }}
      {{- end }}
      {{- /* The address of a node changes with each pod. Its name stays, but recurs in other namespaces. */}}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        - {action: replace, sourceLabels: [__meta_kubernetes_namespace], targetLabel: namespace}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "switchboard.metadata" (list $ "") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups: {{ ($.Files.Get "files/alerts.yaml" | fromYaml).groups | required "files/alerts.yaml of the chart has no rules" | toJson }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "switchboard.metadata" (list $ "-dashboard") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  switchboard.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
