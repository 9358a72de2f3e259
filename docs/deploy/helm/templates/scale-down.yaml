{{- /*
Refuses an upgrade that removes pods with stored data before they have given up their votes, because the remaining pods
would have no majority. "replicas: 0" only stops a group, and is allowed, but the group must then start with all its pods.
The volumes do not tell which pods have votes, because those of drained pods stay too.
*/ -}}
{{- $removed := list }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := .spec.selector.matchLabels | default dict }}
{{- $isOurs := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (hasKey $labels "shoalmq/group") }}
{{- if and $isOurs .spec.volumeClaimTemplates }}
{{- $group := get $.Values.groups (get $labels "shoalmq/group") }}
{{- $wanted := int (get ($group | default dict) "replicas") }}
{{- $name := .metadata.name }}
{{- if or (not $group) (gt $wanted 0) }}
{{- range untilStep $wanted (int (include "shoalmq.lastReplicas" .)) 1 }}
{{- $pod := printf "%s-%d" $name . }}
{{- if not (has $pod ($.Values.drained | default list)) }}
{{- $removed = append $removed $pod }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if $removed }}
{{- fail (printf "This upgrade removes %s, which may hold votes for stored data. Run \"kubectl exec POD -- shoalmq node drain --for-good\" for one after the other, then repeat the upgrade with --set 'drained={%s}'. If the group is stopped, first start it with all its pods." (join ", " $removed) (join "," (concat (.Values.drained | default list) $removed))) }}
{{- end }}
