{{- $name := include "switchboard.name" . }}
{{- $nodes := .Values.nodes }}
{{- $wildcard := include "switchboard.wildcard" . }}
{{- $claims := list (list "data" $nodes.storage) }}
{{- if $nodes.backups.enabled }}
{{- $claims = append $claims (list "backups" $nodes.backups.storage) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "switchboard.metadata" (list . "-node") | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ ternary 0 $nodes.replicas $nodes.stopped }}
  {{- /* No founder is ready alone. Upgrades still take one pod at a time. */}}
  podManagementPolicy: Parallel
  minReadySeconds: {{ $nodes.minReadySeconds }}
  selector:
    matchLabels: {{- include "switchboard.component" (list . "node") | nindent 6 }}
  template:
    metadata: {{- include "switchboard.podMetadata" (list . $nodes "node") | nindent 6 }}
    spec:
      {{- include "switchboard.pod" (list . $nodes "node") | nindent 6 }}
      terminationGracePeriodSeconds: 30
      containers:
        - {{ include "switchboard.container" (list . $nodes) | indent 10 | trim }}
          args:
            - directory
            {{- include "switchboard.flags" $nodes | indent 12 }}
          env:
            - name: SWITCHBOARD_NODES
              valueFrom: {configMapKeyRef: {name: {{ $name }}-nodes, key: nodes}}
            - {name: SWITCHBOARD_AUTOPILOT, value: "true"}
            - {name: SWITCHBOARD_DATA_DIR, value: "/data/{{ $nodes.dataDir }}"}
            - {name: SWITCHBOARD_LISTEN_API, value: "{{ $wildcard }}:7100"}
            - {name: SWITCHBOARD_LISTEN_PEER, value: "{{ $wildcard }}:7200"}
            - {name: SWITCHBOARD_FIRST_KEY_FILE, value: /secrets/first.key}
            {{- if $nodes.backups.enabled }}
            - {name: SWITCHBOARD_BACKUP_DIR, value: /backups}
            - {name: SWITCHBOARD_BACKUP_EVERY, value: {{ quote $nodes.backups.every }}}
            - {name: SWITCHBOARD_BACKUP_KEEP, value: {{ int $nodes.backups.keep | quote }}}
            {{- end }}
            {{- /* For `kubectl exec POD -- /switchboard COMMAND`. */}}
            - {name: SWITCHBOARD_KEY_FILE, value: /secrets/first.key}
            {{- if $nodes.tlsSecret }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SWITCHBOARD_API, value: "https://$(POD_NAME).{{ include "switchboard.host" (list . "-nodes") }}:7100"}
            - {name: SWITCHBOARD_CA_FILE, value: /tls/ca.crt}
            {{- else }}
            - {name: SWITCHBOARD_API, value: "http://{{ ternary "[::1]" "127.0.0.1" (eq .Values.ipFamily "IPv6") }}:7100"}
            {{- end }}
            {{- include "switchboard.env" $nodes | nindent 12 }}
          ports:
            - {name: api, containerPort: 7100}
            - {name: peer, containerPort: 7200}
          {{- include "switchboard.probes" $nodes | nindent 10 }}
          volumeMounts:
            {{- range $claims }}
            - {name: {{ first . }}, mountPath: /{{ first . }}}
            {{- end }}
            {{- include "switchboard.volumeMounts" $nodes | nindent 12 }}
      volumes:
        {{- include "switchboard.volumes" (list . $nodes (list "cluster.secret" "first.key")) | nindent 8 }}
  volumeClaimTemplates:
    {{- range $claims }}
    - metadata:
        name: {{ first . }}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ (last .).size | quote }}}}
        {{- with (last .).className }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
