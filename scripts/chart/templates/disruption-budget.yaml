apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
spec:
  # A pod is ready once it has caught up, so the next one is evicted only after that.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "heliograph.nodeLabels" . | nindent 6 }}
