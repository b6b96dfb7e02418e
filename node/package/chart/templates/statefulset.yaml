{{- include "castor.checkUpgrade" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  {{- with include "castor.replicas" . }}
  replicas: {{ . }}
  {{- end }}
  updateStrategy:
    {{- if or (eq (toString .Values.updateStrategy) "OnDelete") (include "castor.hasLastPod" .) }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    rollingUpdate: {partition: 0}
    {{- end }}
  serviceName: {{ include "castor.name" . }}-peers
  # A new cluster is ready only when most of its pods run.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "castor.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "castor.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        {{- $annotations := dict "kubectl.kubernetes.io/default-container" "castor" "checksum/settings" (sha256sum .Values.settings) }}
        {{- include "castor.override" (list $annotations .Values.podAnnotations) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.handoverSeconds | default 150 | add 30 }}
      securityContext:
        {{- /* Without OnRootMismatch, every start makes the node's private files readable for the group. */}}
        {{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
        {{- include "castor.override" (list $security .Values.podSecurityContext) | nindent 8 }}
      {{- $placement := pick .Values "nodeSelector" "tolerations" "affinity" "priorityClassName" "serviceAccountName" }}
      {{- range $key, $value := set $placement "imagePullSecrets" .Values.image.pullSecrets }}
      {{- with $value }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "castor.selector" $ | nindent 14 }}
        {{- end }}
      initContainers:
        # The only container that sees the token.
        - name: join
          {{- include "castor.container" . | nindent 10 }}
          args: [join, --token-file, /token/token, --no-config, --cluster, {{ quote .Values.clusterName }}]
          env:
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}
            - name: CASTOR_INSTALLATION
              value: {{ .Values.installation | default (printf "$(POD_NAMESPACE)/%s" (include "castor.name" .)) | quote }}
          volumeMounts:
            - {name: token, mountPath: /token, readOnly: true}
            - {name: pki, mountPath: /etc/castor/pki}
      containers:
        - name: castor
          {{- include "castor.container" . | nindent 10 }}
          args: [serve, --config, /etc/castor/config/castor.toml]
          env:
            {{- $own := dict }}
            {{- range .Values.env }}
            {{- $_ := set $own .name true }}
            - {{ toJson . }}
            {{- end }}
            {{- if not (hasKey $own "POD_NAMESPACE") }}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}}
            {{- end }}
            {{- range $name, $value := include "castor.settings" . | fromYaml }}
            {{- if not (hasKey $own $name) }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            {{- if and .Values.zoneFromLabel (not (hasKey $own "CASTOR_NODE__ZONE")) }}
            - name: CASTOR_NODE__ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
          ports:
            - {name: http, containerPort: 8443}
            - {name: ops, containerPort: 8444}
            - {name: peers, containerPort: 8445, protocol: UDP}
          startupProbe:
            httpGet: {path: /live, port: ops}
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /live, port: ops}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ready, port: ops}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
          volumeMounts:
            - {name: pki, mountPath: /etc/castor/pki, readOnly: true}
            - {name: config, mountPath: /etc/castor/config, readOnly: true}
            - {name: run, mountPath: /run/castor}
            - {name: state, mountPath: /var/lib/castor}
            {{- if .Values.usersSecret }}
            - {name: users, mountPath: /etc/castor/users, readOnly: true}
            {{- end }}
            {{- if .Values.servicesConfigMap }}
            - {name: services, mountPath: /etc/castor/services, readOnly: true}
            {{- end }}
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /etc/castor/tls, readOnly: true}
            {{- end }}
            {{- range $index, $secret := .Values.secrets }}
            - {name: secret-{{ $index }}, mountPath: /etc/castor/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
      # 288 is mode 0440. YAML parsers disagree about octal numbers.
      volumes:
        - name: token
          secret: {secretName: {{ quote .Values.tokenSecret }}, defaultMode: 288}
        # Each pod has a certificate of its own, so a ban does not affect the next pod of the same name.
        - name: pki
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: config
          configMap: {name: {{ include "castor.name" . }}}
        {{- if not .Values.persistence.enabled }}
        - name: state
          emptyDir: {}
        {{- end }}
        {{- with .Values.usersSecret }}
        - name: users
          secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: users.toml, path: users.toml}]}
        {{- end }}
        {{- with .Values.servicesConfigMap }}
        - name: services
          configMap: {name: {{ quote . }}}
        {{- end }}
        {{- with .Values.tlsSecret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- range $index, $secret := .Values.secrets }}
        - name: secret-{{ $index }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
data:
  castor.toml: {{ quote .Values.settings }}
  scale.toml: {{ include "castor.scale" . | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "castor.selector" . | nindent 6 }}
{{- if (.Values.autoscaling).enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ include "castor.name" . }}}
  minReplicas: {{ .Values.autoscaling.minReplicas }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: AverageValue, averageValue: {{ quote .Values.autoscaling.cpuPerPod }}}
{{- end }}
