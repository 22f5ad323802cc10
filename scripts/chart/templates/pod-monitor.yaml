{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- $common := include "heliograph.labels" . | fromYaml }}
  labels: {{ merge (dict) .Values.podMonitor.labels $common | toJson }}
spec:
  selector:
    matchLabels: {{- include "heliograph.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      params: {by: [{{ .Values.podMonitor.by }}]}
{{- end }}
