{{- $gateways := .Values.gateways }}
{{- $wildcard := include "switchboard.wildcard" . }}
{{- $address := ternary "[$(POD_IP)]" "$(POD_IP)" (eq .Values.ipFamily "IPv6") }}
{{- $keys := ternary (list "cluster.secret" "token.secret") (list "cluster.secret") $gateways.tokenSecret }}
{{- $needsUpstreamSecret := not (include "switchboard.setting" (list $gateways "upstream_secret_file")) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "switchboard.metadata" (list . "-gateway") | nindent 2 }}
spec:
  {{- if not $gateways.autoscaling.enabled }}
  replicas: {{ $gateways.replicas }}
  {{- end }}
  minReadySeconds: {{ $gateways.minReadySeconds }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "switchboard.component" (list . "gateway") | nindent 6 }}
  template:
    metadata: {{- include "switchboard.podMetadata" (list . $gateways "gateway") | nindent 6 }}
    spec:
      {{- include "switchboard.pod" (list . $gateways "gateway") | nindent 6 }}
      {{- /* A gateway ends within 2 s after its drain. */}}
      terminationGracePeriodSeconds: {{ add $gateways.stopDelaySeconds $gateways.drainSeconds 5 }}
      containers:
        - {{ include "switchboard.container" (list . $gateways) | indent 10 | trim }}
          args:
            - gateway
            {{- include "switchboard.flags" $gateways | indent 12 }}
          env:
            - name: SWITCHBOARD_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: SWITCHBOARD_DIRECTORY
              valueFrom: {configMapKeyRef: {name: {{ include "switchboard.name" . }}-nodes, key: nodes}}
            - {name: SWITCHBOARD_LISTEN_CLIENTS, value: "{{ $wildcard }}:8000"}
            - {name: SWITCHBOARD_LISTEN_API, value: "{{ $wildcard }}:8100"}
            - {name: SWITCHBOARD_LISTEN_PEER, value: "{{ $wildcard }}:8200"}
            - {name: SWITCHBOARD_ADVERTISE_API, value: "{{ $address }}:8100"}
            - {name: SWITCHBOARD_ADVERTISE_PEER, value: "{{ $address }}:8200"}
            - {name: SWITCHBOARD_ADVERTISE_URL, value: {{ include "switchboard.url" . | replace "$" "$$" | toJson }}}
            - {name: SWITCHBOARD_DRAIN, value: "{{ $gateways.drainSeconds }}s"}
            {{- if $gateways.tokenSecret }}
            - {name: SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE, value: /secrets/token.secret}
            {{- end }}
            {{- if $needsUpstreamSecret }}
            - {name: SWITCHBOARD_UPSTREAM_SECRET_FILE, value: /upstream-secret/upstream.secret}
            {{- end }}
            {{- include "switchboard.env" (list . $gateways) | nindent 12 }}
          ports:
            - {name: clients, containerPort: 8000}
            - {name: api, containerPort: 8100}
            - {name: peer, containerPort: 8200}
          {{- include "switchboard.probes" (list $gateways 0) | nindent 10 }}
          {{- with $gateways.stopDelaySeconds }}
          {{- /* A draining gateway refuses clients, and load balancers learn that late. */}}
          lifecycle:
            preStop: {sleep: {seconds: {{ . }}}}
          {{- end }}
          volumeMounts:
            {{- include "switchboard.volumeMounts" (list . $gateways) | nindent 12 }}
            {{- if $needsUpstreamSecret }}
            - {name: upstream-secret, mountPath: /upstream-secret, readOnly: true}
            {{- end }}
      volumes:
        {{- include "switchboard.volumes" (list . $gateways $keys) | nindent 8 }}
        {{- if $needsUpstreamSecret }}
        {{- include "switchboard.volumeWith" (list . "upstream.secret") | nindent 8 }}
        {{- end }}
