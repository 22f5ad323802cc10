{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "heliograph.nodeLabels" . | nindent 6 }}
  ingress:
    - ports:
        - port: 9092
        - port: 9094
        {{- with get .Values.standby.settings "mirror.bootstrap.port" }}
        - port: {{ . }}
        {{- end }}
    - from:
        - podSelector:
            matchLabels: {{- include "heliograph.selectorLabels" . | nindent 14 }}
    - ports:
        - port: 9404
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace }}
{{- end }}
