{{/* Refusals of changes that endanger the data. They see the cluster only where `lookup` does. */}}

{{- define "switchboard.guards" -}}
{{- $nodes := .Values.nodes -}}
{{- if and $nodes.removedFrom (ne (int $nodes.removedFrom) (int $nodes.replicas)) -}}
{{- fail "nodes.removedFrom confirms another number of nodes than nodes.replicas: set nodes.removedFrom=0" -}}
{{- end -}}
{{- if and $nodes.job.command (not $nodes.stopped) -}}
{{- fail "nodes.job.command needs the volume of a stopped node: set nodes.stopped=true, or empty the command" -}}
{{- end -}}
{{- include "switchboard.guardMessageStore" . -}}
{{- include "switchboard.guardName" . -}}
{{- include "switchboard.guardFixedFields" . -}}
{{- $before := include "switchboard.installed" . | fromJson -}}
{{- if and $before (ne $before.dataDir $nodes.dataDir) -}}
{{- include "switchboard.guardDataDir" (list . $before) -}}
{{- else if $before -}}
{{- include "switchboard.guardReplicas" (list . $before) -}}
{{- include "switchboard.guardSecret" (list . $before) -}}
{{- include "switchboard.guardMajority" (list . $before) -}}
{{- end -}}
{{- include "switchboard.guardRecovery" (list . $before) -}}
{{- end }}

{{/* Another name means other claims, on which the nodes would found an empty cluster. */}}
{{- define "switchboard.guardName" -}}
{{- $name := include "switchboard.name" . -}}
{{- if and .Release.IsUpgrade (not (include "switchboard.claims" .)) -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
{{- $labels := .spec.selector.matchLabels | default dict -}}
{{- $former := trimSuffix "-node" .metadata.name -}}
{{- if and (deepEqual $labels (include "switchboard.component" (list $ "node") | fromYaml)) (ne $former $name) -}}
{{- fail (printf "the nodes are named %s, and nodes of another name would begin with empty volumes. Set fullnameOverride=%s" .metadata.name $former) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Another folder is another cluster, which must not run beside the former one. */}}
{{- define "switchboard.guardDataDir" -}}
{{- $ := first . -}}
{{- $before := last . -}}
{{- if not $before.stopped -}}
{{- fail (printf "the nodes have their data in the folder %q, and nodes.dataDir is %q. Set nodes.dataDir=%s. For a restore, upgrade with nodes.stopped=true first" $before.dataDir $.Values.nodes.dataDir $before.dataDir) -}}
{{- end -}}
{{- range until (int $before.replicas) -}}
{{- $pod := printf "%s-node-%d" (include "switchboard.name" $) . -}}
{{- if lookup "v1" "Pod" $.Release.Namespace $pod -}}
{{- fail (printf "nodes.dataDir changes only when all nodes have ended, and the pod %s still exists" $pod) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* A folder from before a restore holds an older cluster, whose recovery would succeed, too. */}}
{{- define "switchboard.guardRecovery" -}}
{{- $ := first . -}}
{{- $arguments := include "switchboard.jobArguments" $ | fromJsonArray -}}
{{- if and (has "force-new-cluster" $arguments) (not (lookup "batch/v1" "Job" $.Release.Namespace (printf "%s%s" (include "switchboard.name" $) (include "switchboard.jobSuffix" $)))) -}}
{{- $folders := dict -}}
{{- range list "data-dir" "into" -}}
{{- $_ := set $folders . (join " " $arguments | replace "=" " " | regexFind (printf "--%s [^ ]+" .) | splitList " " | last | printf "/%s" | clean) -}}
{{- end -}}
{{- $inUse := printf "/data/%s" ((last .).dataDir | default $.Values.nodes.dataDir) -}}
{{- /* Without a cluster, nothing names the former folder once nodes.dataDir is the new one. */ -}}
{{- if not (or (eq (get $folders "data-dir") $inUse) (and (not (last .)) (eq $folders.into $inUse))) -}}
{{- fail (printf "nodes.job.command recovers from %s, but the nodes have their data in %s (nodes.dataDir). Leave out --data-dir, and change nodes.dataDir after the job" (get $folders "data-dir") $inUse) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* A node that only stops remains a voter, and counts against the majority. */}}
{{- define "switchboard.guardReplicas" -}}
{{- $ := first . -}}
{{- $name := include "switchboard.name" $ -}}
{{- $had := int (last .).replicas -}}
{{- $wanted := int $.Values.nodes.replicas -}}
{{- if and (lt $wanted $had) (not $.Values.nodes.removedFrom) -}}
{{- $commands := "" -}}
{{- range untilStep (sub $had 1 | int) (sub $wanted 1 | int) -1 -}}
{{- $commands = printf "%s  kubectl exec --namespace %s %s-node-0 -- /switchboard members remove %s-node-%d\n" $commands $.Release.Namespace $name $name . -}}
{{- end -}}
{{- fail (printf "the cluster has %d nodes, and nodes.replicas is %d. Set nodes.replicas=%d, or remove the other nodes while the cluster runs:\n\n%s\nThen confirm that with --set nodes.removedFrom=%d" $had $wanted $had $commands $wanted) -}}
{{- end -}}
{{- end }}

{{/* As in each step of a rotation, old and new pods have to accept each other's first line. */}}
{{- define "switchboard.guardSecret" -}}
{{- $ := first . -}}
{{- $names := list (last .).secret (include "switchboard.secretOfData" $) -}}
{{- if ne (first $names) (last $names) -}}
{{- $secrets := list -}}
{{- range $names -}}
  {{- $lines := list -}}
  {{- range get ((lookup "v1" "Secret" $.Release.Namespace .).data | default dict) "cluster.secret" | b64dec | trimPrefix "\ufeff" | splitList "\n" -}}
    {{- with regexReplaceAll `(^|\s)#.*` . "" | trim }}{{ $lines = append $lines . }}{{ end -}}
  {{- end -}}
  {{- $secrets = append $secrets $lines -}}
{{- end -}}
{{- $old := first $secrets -}}
{{- $new := last $secrets -}}
{{- if and $old $new (not (and (has (first $old) $new) (has (first $new) $old))) -}}
{{- fail (printf "the Secret %s has another cluster.secret than the Secret %s, with which the nodes talk and encrypt their data. Copy cluster.secret, or set existingSecret=%s. To change cluster.secret, rotate it as in docs/operate/security.md" (last $names) (first $names) (first $names)) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
Kubernetes restarts outdated pods from the highest ordinal down. It waits for the higher ones, but
ignores a lower pod that is not ready. A ready pod proves that there is a majority to lose.
*/}}
{{- define "switchboard.guardMajority" -}}
{{- $ := first . -}}
{{- $nodes := $.Values.nodes -}}
{{- $name := printf "%s-node" (include "switchboard.name" $) -}}
{{- $count := min (last .).replicas $nodes.replicas | int -}}
{{- $set := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name -}}
{{- $isWhole := and $set (ge (int $set.status.readyReplicas) (int $set.spec.replicas)) -}}
{{- if not (or $isWhole $nodes.stopped (eq $count 1) (eq ($nodes.updateStrategy | default "") "OnDelete")) -}}
{{- $isSame := eq (dig "metadata" "annotations" "switchboard/pod-checksum" "" $set) (include "switchboard.nodeChecksum" $) -}}
{{- $unready := list -}}
{{- range until $count -}}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) -}}
  {{- $isReady := false -}}
  {{- range ($pod.status).conditions -}}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end -}}
  {{- end -}}
  {{- if not $isReady -}}
    {{- $unready = append $unready (printf "%s-%d" $name .) -}}
  {{- else if and $isSame (eq (get $pod.metadata.labels "controller-revision-hash") $set.status.updateRevision) -}}
  {{- else if le (sub $count (add (len $unready) 1)) (div $count 2) -}}
    {{- fail (printf "this upgrade restarts %s-%d, which takes the majority while these nodes are not ready: %s. Upgrade when they are ready. If this upgrade mends them:\n\n  1. Repeat it with --set nodes.updateStrategy=OnDelete, which restarts no node.\n  2. Run `kubectl delete pod --namespace %s %s`, and wait until they are ready.\n  3. Upgrade with --set nodes.updateStrategy=RollingUpdate" $name . (join ", " $unready) $.Release.Namespace (join " " $unready)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Kubernetes refuses these changes of a StatefulSet, but only in the middle of an upgrade. */}}
{{- define "switchboard.guardFixedFields" -}}
{{- $name := printf "%s-node" (include "switchboard.name" .) -}}
{{- $nodes := .Values.nodes -}}
{{- $orphan := printf "`kubectl delete statefulset --namespace %s %s --cascade=orphan`, which leaves the pods running" .Release.Namespace $name -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if ne (len .spec.volumeClaimTemplates | eq 2) $nodes.backups.enabled -}}
{{- fail (printf "nodes.backups.enabled changes the volumes of a StatefulSet. Run %s, and upgrade again. Then delete the pods of the nodes one at a time, each when all are ready. Begin with node 0: Kubernetes makes no pod again while a lower one has the former volumes" $orphan) -}}
{{- end -}}
{{- range .spec.volumeClaimTemplates -}}
  {{- $claim := .metadata.name -}}
  {{- $key := eq $claim "data" | ternary "nodes.storage" "nodes.backups.storage" -}}
  {{- $wanted := eq $claim "data" | ternary $nodes.storage $nodes.backups.storage -}}
  {{- $size := .spec.resources.requests.storage -}}
  {{- $class := .spec.storageClassName | default "" -}}
  {{- $growth := sub (include "switchboard.bytes" $wanted.size) (include "switchboard.bytes" $size) -}}
  {{- $replace := printf "Or run %s, upgrade again, and replace the volumes one at a time, as \"Replace a volume\" in docs/operate/kubernetes.md says" $orphan -}}
  {{- if ne $class ($wanted.className | default "") -}}
    {{- fail (printf "%s.className changes the volumes of a StatefulSet, and a claim keeps its class. Set %s.className=%q. %s" $key $key $class $replace) -}}
  {{- else if lt $growth 0 -}}
    {{- fail (printf "%s.size changes the volumes of a StatefulSet, and a claim can't shrink. Set %s.size=%s. %s" $key $key $size $replace) -}}
  {{- else if $growth -}}
    {{- $claims := include "switchboard.claims" $ | replace " data-" (printf " %s-" $claim) | trimPrefix "data" -}}
    {{- fail (printf "%s.size changes the volumes of a StatefulSet. Set %s.size=%s, or enlarge the volumes:\n\n  1. Run `kubectl patch pvc --namespace %s %s%s --patch '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"%s\"}}}}'`.\n  2. Run %s.\n  3. Upgrade again" $key $key $size $.Release.Namespace $claim $claims $wanted.size $orphan) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
