{{- /* During a rebuild there is no quorum, so the job could only time out. */}}
{{- if and .Values.standby.from (not .Values.rebuild.pod) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "heliograph.name" . }}-apply
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  # The script repeats the command itself, so that one log has all attempts.
  backoffLimit: 0
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 604800
  template:
    metadata:
      labels: {{- include "heliograph.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: apply
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "heliograph.pod" . | nindent 6 }}
      {{- /* A rule that keeps the nodes apart could leave no machine for the job. */}}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "heliograph.container" . | nindent 10 }}
          command: [bash, /etc/heliograph/config/standby.sh]
          env: {{- include "heliograph.env" . | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          volumeMounts: {{- include "heliograph.mounts" . | nindent 12 }}
{{- end }}
