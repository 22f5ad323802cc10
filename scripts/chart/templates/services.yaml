apiVersion: v1
kind: Service
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node that is not ready is catching up. It serves clients, and the other nodes must find it.
  publishNotReadyAddresses: true
  selector: {{- include "heliograph.nodeLabels" . | nindent 4 }}
  ports:
    - {name: brokers, port: 9091}
    - {name: clients, port: 9092}
    - {name: controller, port: 9093}
    - {name: http, port: 9404}
{{- $external := .Values.external }}
{{- range $id, $address := $external.addresses }}
{{- $host := splitList ":" $address | first }}
{{- $port := splitList ":" $address | last }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "heliograph.name" $ }}-{{ $id }}-external
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "heliograph.labels" $ | nindent 4 }}
  annotations: {{ toJson $external.annotations | replace "{host}" $host }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "heliograph.name" $ }}-{{ $id }}
  ports:
    - name: external
      port: {{ $port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}
