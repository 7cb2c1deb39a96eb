{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "switchboard.metadata" (list $ "") | nindent 2 }}
  {{- /* The access log of ingress-nginx has the queries, with their tokens. */}}
  {{- $quiet := dict "nginx.ingress.kubernetes.io/enable-access-log" "false" }}
  annotations: {{- mergeOverwrite $quiet (.annotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls:
    - {hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecret }}}
  {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ include "switchboard.name" $ }}, port: {name: clients}}
{{- end }}
{{- end }}
