{{/* Refusals of changes that endanger the data. They see the cluster only where `lookup` does. */}}

{{/* Names of the nodes' claims that exist, also after `helm uninstall`, separated by blanks. */}}
{{- define "switchboard.claims" -}}
{{- $pattern := printf "^data-%s-node-[0-9]+$" (include "switchboard.name" .) -}}
{{- $names := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if regexMatch $pattern .metadata.name }}{{ $names = append $names .metadata.name }}{{ end -}}
{{- end -}}
{{- join " " $names -}}
{{- end }}

{{/* Comparison with the ConfigMap of the last installation, if its volumes exist. */}}
{{- define "switchboard.guards" -}}
{{- $nodes := .Values.nodes -}}
{{- if and $nodes.removedFrom (ne (int $nodes.removedFrom) (int $nodes.replicas)) -}}
{{- fail "nodes.removedFrom confirms another number of nodes than nodes.replicas: set nodes.removedFrom=0" -}}
{{- end -}}
{{- if and $nodes.job.command (not $nodes.stopped) -}}
{{- fail "nodes.job.command needs the volume of a stopped node: set nodes.stopped=true, or empty the command" -}}
{{- end -}}
{{- $before := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-nodes" (include "switchboard.name" .))).data -}}
{{- if and $before (include "switchboard.claims" .) -}}
{{- if ne $before.dataDir $nodes.dataDir -}}
{{- include "switchboard.guardDataDir" (list . $before) -}}
{{- else -}}
{{- include "switchboard.guardReplicas" (list . $before) -}}
{{- end -}}
{{- end -}}
{{- include "switchboard.guardBackups" . -}}
{{- end }}

{{/* Another folder is another cluster, which must not run beside the former one. */}}
{{- define "switchboard.guardDataDir" -}}
{{- $ := first . -}}
{{- $before := last . -}}
{{- if ne $before.stopped "true" -}}
{{- fail (printf "the nodes have their data in the folder %q, and nodes.dataDir is %q. Set nodes.dataDir=%s. For a restore, upgrade with nodes.stopped=true first" $before.dataDir $.Values.nodes.dataDir $before.dataDir) -}}
{{- end -}}
{{- range until (len (splitList "," $before.nodes)) -}}
{{- $pod := printf "%s-node-%d" (include "switchboard.name" $) . -}}
{{- if lookup "v1" "Pod" $.Release.Namespace $pod -}}
{{- fail (printf "nodes.dataDir changes only when all nodes have ended, and the pod %s still exists" $pod) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* A node that only stops remains a voter, and counts against the majority. */}}
{{- define "switchboard.guardReplicas" -}}
{{- $ := first . -}}
{{- $name := include "switchboard.name" $ -}}
{{- $had := len (splitList "," (last .).nodes) -}}
{{- $wanted := int $.Values.nodes.replicas -}}
{{- if and (lt $wanted $had) (not $.Values.nodes.removedFrom) -}}
{{- $commands := "" -}}
{{- range untilStep (sub $had 1 | int) (sub $wanted 1 | int) -1 -}}
{{- $commands = printf "%s  kubectl exec --namespace %s %s-node-0 -- /switchboard members remove %s-node-%d\n" $commands $.Release.Namespace $name $name . -}}
{{- end -}}
{{- fail (printf "the cluster has %d nodes, and nodes.replicas is %d. Set nodes.replicas=%d, or remove the other nodes while the cluster runs:\n\n%s\nThen confirm that with --set nodes.removedFrom=%d" $had $wanted $had $commands $wanted) -}}
{{- end -}}
{{- end }}

{{/* Kubernetes refuses other claims in a StatefulSet, but only in the middle of an upgrade. */}}
{{- define "switchboard.guardBackups" -}}
{{- $name := printf "%s-node" (include "switchboard.name" .) -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if ne (len .spec.volumeClaimTemplates | eq 2) $.Values.nodes.backups.enabled -}}
{{- fail (printf "nodes.backups.enabled changes the volumes of a StatefulSet. Run `kubectl delete statefulset --namespace %s %s --cascade=orphan`, which leaves the pods running, and upgrade again. Then delete the pods of the nodes one at a time, each when all are ready. Begin with node 0: Kubernetes makes no pod again while a lower one has the former volumes" $.Release.Namespace $name) -}}
{{- end -}}
{{- end -}}
{{- end }}
