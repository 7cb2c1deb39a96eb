{{- /*
Secrets of the cluster, made once. A hook is no part of the release, so no upgrade, rollback or
uninstall changes or deletes them. Without proof of a first installation, the chart refuses.
*/}}
{{- $name := include "switchboard.name" . }}
{{- if not (or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace $name)) }}
{{- /* A cluster answers with a list, also if it is empty. */}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") }}
{{- fail "set existingSecret to a Secret with the files of `switchboard init`. Without access to the cluster, as in `helm template`, the chart would make new secrets each time" }}
{{- end }}
{{- $claims := include "switchboard.claims" . }}
{{- if or .Release.IsUpgrade $claims }}
{{- fail (printf "the Secret %s is missing, and a new one could not decrypt the data of the nodes (claims: %s). Bring it back, or set existingSecret. To begin anew, uninstall and delete the claims" $name ($claims | default "none")) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "switchboard.metadata" (list . "") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- range list "cluster.secret" "first.key" "token.secret" }}
  {{ . }}: {{ randAlphaNum 64 | b64enc }}
  {{- end }}
{{- end }}
{{- /*
No data depends on these two, so an upgrade may add them. Each has a Secret of its own, which
Prometheus or your service can mount without getting any other secret.
*/}}
{{- range $key := list "metrics.key" "upstream.secret" }}
{{- $holder := include "switchboard.secretWith" (list $ $key) }}
{{- if not (or (eq $holder $.Values.existingSecret) (lookup "v1" "Secret" $.Release.Namespace $holder)) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "switchboard.metadata" (list $ (trimPrefix $name $holder)) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- /* All libraries for Standard Webhooks read a secret with this prefix alike. */}}
  {{ $key }}: {{ eq $key "upstream.secret" | ternary (print "whsec_" (randBytes 32)) (randAlphaNum 64) | b64enc }}
{{- end }}
{{- end }}
