{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "heliograph.serviceAccountName" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- end }}
