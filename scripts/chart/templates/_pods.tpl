{{/* Names, labels, and what the pods of the nodes and of the job have in common. */}}

{{/* In an umbrella chart, other charts share the name of the release. */}}
{{- define "heliograph.name" -}}
{{- $default := ternary .Release.Name (print .Release.Name "-" .Chart.Name) .Chart.IsRoot -}}
{{ .Values.fullnameOverride | default (lower $default) }}
{{- end }}

{{- define "heliograph.serviceAccountName" -}}
{{ .Values.serviceAccount.name | default (include "heliograph.name" .) }}
{{- end }}

{{- define "heliograph.domain" -}}
{{ include "heliograph.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of the first three pods. Takes `root` and `port`. */}}
{{- define "heliograph.servers" -}}
{{- range $id := until 3 -}}
{{ if $id }},{{ end -}}
{{ include "heliograph.name" $.root }}-{{ $id }}.{{ include "heliograph.domain" $.root }}:{{ $.port }}
{{- end }}
{{- end }}

{{/* A selector cannot change in an upgrade, so it has no version and no label from the values. */}}
{{- define "heliograph.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "heliograph.nodeLabels" -}}
{{ include "heliograph.selectorLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Turns a version into the value of a label. A tag may end with a digest. */}}
{{- define "heliograph.versionLabel" -}}
{{ splitList "@" . | first | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{- define "heliograph.labels" -}}
{{- $version := .Values.image.tag | default .Chart.AppVersion }}
{{- $defaults := dict
  "helm.sh/chart" (include "heliograph.versionLabel" (print .Chart.Name "-" .Chart.Version))
  "app.kubernetes.io/version" (include "heliograph.versionLabel" $version)
  "app.kubernetes.io/managed-by" .Release.Service }}
{{- $selector := include "heliograph.selectorLabels" . | fromYaml }}
{{- merge $selector .Values.commonLabels $defaults | toYaml }}
{{- end }}

{{/* Without the chart's version, so that a new chart alone does not restart the pods. */}}
{{- define "heliograph.podLabels" -}}
{{- $common := omit (include "heliograph.labels" . | fromYaml) "helm.sh/chart" }}
{{- merge (dict) .Values.podLabels $common | toYaml }}
{{- end }}

{{/* The affinity from the values, with one more term that keeps the nodes apart. */}}
{{- define "heliograph.nodeAffinity" -}}
{{- $nodes := dict "matchLabels" (include "heliograph.nodeLabels" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
{{- if eq .Values.spread.machines "preferred" }}
{{- $term = dict "weight" 100 "podAffinityTerm" $term }}
{{- end }}
{{- $key := print .Values.spread.machines "DuringSchedulingIgnoredDuringExecution" }}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $apart $key (append (get $apart $key | default list) $term) }}
{{- set $affinity "podAntiAffinity" $apart | toJson }}
{{- end }}

{{- define "heliograph.pod" -}}
serviceAccountName: {{ include "heliograph.serviceAccountName" . }}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
volumes:
  - {name: tmp, emptyDir: {}}
  - name: config
    configMap: {name: {{ include "heliograph.name" . }}}
  {{- with .Values.tls.secret }}
  - name: tls
    secret: {secretName: {{ . }}}
  {{- end }}
  {{- with .Values.logins.secret }}
  - name: logins
    secret: {secretName: {{ . }}}
  {{- end }}
  {{- with .Values.standby.secrets }}
  # Optional, because the nodes must start and fail over even if Kafka's Secrets are gone.
  - name: kafka
    projected:
      sources:
        {{- range . }}
        - secret: {name: {{ . }}, optional: true}
        {{- end }}
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "heliograph.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Without subPath, because Kubernetes would then never update the files. */}}
{{- define "heliograph.mounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: config, mountPath: /etc/heliograph/config}
{{- if .Values.tls.secret }}
- {name: tls, mountPath: /etc/heliograph/tls}
{{- end }}
{{- if .Values.logins.secret }}
- {name: logins, mountPath: /etc/heliograph/logins}
{{- end }}
{{- if .Values.standby.secrets }}
- {name: kafka, mountPath: /etc/heliograph/kafka}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "heliograph.env" -}}
- name: BROKERS
  value: {{ include "heliograph.servers" (dict "root" . "port" 9092) }}
- {name: HELIOGRAPH_STANDBY_ON, value: /etc/heliograph/config/admin.properties}
{{- if .Values.standby.from }}
- {name: HELIOGRAPH_STANDBY_FROM, value: /etc/heliograph/config/kafka.properties}
{{- end }}
{{- with .Values.env }}
{{ toYaml . }}
{{- end }}
{{- end }}
