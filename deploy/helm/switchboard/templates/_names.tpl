{{/* Names, labels and addresses. */}}

{{/* At most 47 characters: the name of a StatefulSet has at most 52. */}}
{{- define "switchboard.name" -}}
{{- $name := ternary .Release.Name (printf "%s-switchboard" .Release.Name) (contains "switchboard" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 47 | trimAll "-" -}}
{{- end }}

{{- define "switchboard.secret" -}}
{{- .Values.existingSecret | default (include "switchboard.name" .) -}}
{{- end }}

{{/*
Name of the Secret with metrics.key or upstream.secret: existingSecret, unless that is known to lack
the key, and otherwise one for this key alone. Takes (list $ KEY).
*/}}
{{- define "switchboard.secretWith" -}}
{{- $ := first . -}}
{{- $key := last . -}}
{{- $name := $.Values.existingSecret -}}
{{- if $name }}{{ with lookup "v1" "Secret" $.Release.Namespace $name -}}
{{- if not (hasKey (.data | default dict) $key) }}{{ $name = "" }}{{ end -}}
{{- end }}{{ end -}}
{{- $name | default (printf "%s-%s" (include "switchboard.name" $) (replace "." "-" $key)) -}}
{{- end }}

{{/* Labels of all pods. Without a version, so that a new chart alone restarts nothing. */}}
{{- define "switchboard.selector" -}}
app.kubernetes.io/name: switchboard
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Labels of the pods of one component. Takes (list $ COMPONENT). */}}
{{- define "switchboard.component" -}}
{{ include "switchboard.selector" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Name, namespace and, as the last key, labels of an object. Takes (list $ SUFFIX). */}}
{{- define "switchboard.metadata" -}}
{{- $ := first . -}}
name: {{ include "switchboard.name" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "switchboard.selector" $ | nindent 2 }}
  app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Host name of a Service. Takes (list $ SUFFIX). */}}
{{- define "switchboard.host" -}}
{{- $ := first . -}}
{{ include "switchboard.name" $ }}{{ last . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}

{{/* Address on which a listener accepts all connections, without the port. */}}
{{- define "switchboard.wildcard" -}}
{{- ternary "[::]" "0.0.0.0" (eq .Values.ipFamily "IPv6") -}}
{{- end }}

{{/* URL for clients. Gateways need one: a drain moves clients only to gateways with a URL. */}}
{{- define "switchboard.url" -}}
{{- $gateways := .Values.gateways -}}
{{- if $gateways.url -}}
{{ $gateways.url }}
{{- else if .Values.ingress.enabled -}}
ws{{ if .Values.ingress.tlsSecret }}s{{ end }}://{{ .Values.ingress.host }}/ws
{{- else -}}
ws{{ if $gateways.tlsSecret }}s{{ end }}://{{ include "switchboard.host" (list . "") }}:{{ $gateways.service.port }}/ws
{{- end -}}
{{- end }}
