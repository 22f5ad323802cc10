apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
data:
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
  {{- range $id := until (int .Values.replicas) }}
  {{ include "heliograph.name" $ }}-{{ $id }}.properties: |
    {{- include "heliograph.ownProperties" (dict "root" $ "id" $id) | nindent 4 }}
    {{- include "heliograph.sharedProperties" $ | nindent 4 }}
  {{- end }}
  admin.properties: |
    {{- include "heliograph.adminProperties" . | nindent 4 }}
  {{- if .Values.logins.secret }}
  logins.properties: |
    security.protocol=SSL
    ssl.keystore.location=/etc/heliograph/tls
    ssl.truststore.location=/etc/heliograph/tls/ca.crt
  {{- end }}
  {{- if .Values.standby.from }}
  kafka.properties: |
    {{- include "heliograph.kafkaProperties" .Values.standby | nindent 4 }}
  # Not in the job, because Argo CD does not notice a change that affects only a hook.
  standby.options: |
    --name=main
    --topics={{ join "," .Values.standby.topics }}
    --exclude={{ join "," .Values.standby.exclude }}
    {{- if kindIs "bool" .Values.standby.forward }}
    --forward={{ .Values.standby.forward }}
    {{- end }}
    {{- with .Values.standby.failoverAfter }}
    --failover-after={{ . }}
    {{- end }}
    {{- if .Values.standby.force }}
    --force
    {{- end }}
  {{- end }}
  {{- with .Values.rebuild }}
  {{- if .pod }}
  {{ .pod }}.rebuild: --generation {{ .generation }} {{ ternary "--yes" "--dry-run" .confirm }}
  {{- end }}
  {{- end }}
