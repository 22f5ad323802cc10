{{/* Names, labels, and what the pods of the nodes and of the job have in common. */}}

{{- define "heliograph.domain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of the first three pods. Takes `root` and `port`. */}}
{{- define "heliograph.servers" -}}
{{- range $id := until 3 -}}
{{ if $id }},{{ end -}}
{{ $.root.Release.Name }}-{{ $id }}.{{ include "heliograph.domain" $.root }}:{{ $.port }}
{{- end }}
{{- end }}

{{- define "heliograph.labels" -}}
app.kubernetes.io/name: heliograph
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "heliograph.nodeLabels" -}}
{{ include "heliograph.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "heliograph.pod" -}}
serviceAccountName: {{ .Release.Name }}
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
    configMap: {name: {{ .Release.Name }}}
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
