{{- $service := .Values.gateways.service }}
{{- $protocol := empty .Values.gateways.tlsSecret | ternary "http" "https" }}
# Names of the nodes, which have to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "switchboard.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "switchboard.component" (list . "node") | nindent 4 }}
  ports:
    - {name: api, port: 7100, targetPort: api}
    - {name: peer, port: 7200, targetPort: peer}
---
# Clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "switchboard.metadata" (list . "") | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- if and $service.externalTrafficPolicy (ne $service.type "ClusterIP") }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "switchboard.component" (list . "gateway") | nindent 4 }}
  ports:
    - {name: clients, port: {{ $service.port }}, targetPort: clients, appProtocol: {{ $protocol }}}
{{- range list "-api" "-api-fallback" }}
---
{{- if eq . "-api" }}
# API for services, and for the session streams of own servers.
{{- else }}
# API for services while the nodes have no majority: no gateway is ready then, but pushes continue.
{{- end }}
apiVersion: v1
kind: Service
metadata:
  {{- include "switchboard.metadata" (list $ .) | nindent 2 }}
spec:
  publishNotReadyAddresses: {{ ne . "-api" }}
  selector: {{- include "switchboard.component" (list $ "gateway") | nindent 4 }}
  ports:
    - {name: api, port: 8100, targetPort: api, appProtocol: {{ $protocol }}}
{{- end }}
