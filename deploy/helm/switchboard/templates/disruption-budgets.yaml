{{- range list "node" "gateway" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "switchboard.metadata" (list $ (printf "-%s" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "switchboard.component" (list $ .) | nindent 6 }}
{{- end }}
