{{- include "heliograph.checks" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "heliograph.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "heliograph.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "heliograph.name" . }}
  replicas: {{ .Values.replicas }}
  # No controller becomes ready alone. An upgrade still replaces one pod at a time.
  podManagementPolicy: Parallel
  # DNS caches give out the old address of a restarted pod for up to 30 seconds.
  minReadySeconds: 30
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "heliograph.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "heliograph.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: node
      annotations:
        kubectl.kubernetes.io/default-container: node
        {{- $settings := list (include "heliograph.sharedProperties" .) .Values.external.addresses
          (include "heliograph.ownProperties" (dict "root" . "id" 0))
          (.Files.Get "files/node.sh") (.Files.Get "files/logins.sh") }}
        # Restarts the pods when something changes that they read only at their start.
        checksum/settings: {{ toJson $settings | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "heliograph.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if eq .Values.spread.zones "required" }}
          # With two zones, one of them would hold the majority of the controllers.
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: ScheduleAnyway
          {{- end }}
          labelSelector:
            matchLabels: {{- include "heliograph.nodeLabels" . | nindent 14 }}
      affinity: {{ include "heliograph.nodeAffinity" . }}
      containers:
        - name: node
          {{- include "heliograph.container" . | nindent 10 }}
          command: [bash, /etc/heliograph/config/node.sh]
          # The records that a failback saves, and the reports, must outlive the pod.
          workingDir: /var/lib/kafka/data
          env:
            - {name: XDG_CONFIG_HOME, value: /var/lib/kafka/data/tools}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- include "heliograph.env" . | nindent 12 }}
          ports:
            - {name: brokers, containerPort: 9091}
            - {name: clients, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            {{- if .Values.external.addresses }}
            - {name: external, containerPort: 9094}
            {{- end }}
            - {name: http, containerPort: 9404}
          resources: {{ toJson .Values.resources }}
          # After a power cut, checking the logs of a large volume may take up to an hour.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            {{- include "heliograph.mounts" . | nindent 12 }}
        {{- if .Values.logins.secret }}
        - name: logins
          {{- include "heliograph.container" . | nindent 10 }}
          command: [bash, /etc/heliograph/config/logins.sh]
          env:
            - name: BROKERS
              value: {{ include "heliograph.servers" (dict "root" . "port" 9091) }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts: {{- include "heliograph.mounts" . | nindent 12 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
