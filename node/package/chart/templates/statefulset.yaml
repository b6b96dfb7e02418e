apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "castor.name" . }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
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
        {{- include "castor.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: castor
        checksum/settings: {{ sha256sum .Values.settings }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        # Otherwise every start makes the node's private files readable for the group.
        fsGroupChangePolicy: OnRootMismatch
        {{- with .Values.podSecurityContext }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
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
            {{- range $name, $value := include "castor.settings" . | fromYaml }}
            {{- if not (hasKey $own $name) }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            {{- if .Values.zoneFromLabel }}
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
      volumes:
        - name: token
          secret: {secretName: {{ quote .Values.tokenSecret }}, defaultMode: 0440}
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
          secret: {secretName: {{ quote . }}, defaultMode: 0440, items: [{key: users.toml, path: users.toml}]}
        {{- end }}
        {{- with .Values.servicesConfigMap }}
        - name: services
          configMap: {name: {{ quote . }}}
        {{- end }}
        {{- with .Values.tlsSecret }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- range $index, $secret := .Values.secrets }}
        - name: secret-{{ $index }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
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
  labels:
    {{- include "castor.labels" . | nindent 4 }}
data:
  castor.toml: {{ quote .Values.settings }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "castor.name" . }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "castor.selector" . | nindent 6 }}
