{{/* A node name has at most 32 characters, and the pod's number takes up to three. */}}
{{- define "castor.name" -}}
{{- $name := ternary .Release.Name (printf "%s-castor" .Release.Name) (contains "castor" .Release.Name) | replace "." "-" -}}
{{- if gt (len $name) 29 -}}
{{- printf "%s-%s" (trunc 22 $name | trimSuffix "-") (sha256sum $name | trunc 6) -}}
{{- else -}}
{{- $name -}}
{{- end -}}
{{- end }}

{{- define "castor.selector" -}}
app.kubernetes.io/name: castor
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "castor.labels" -}}
{{ include "castor.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "castor.prefix" -}}
{{- (urlParse .Values.publicUrl).path | trimSuffix "/" | default "/" -}}
{{- end }}

{{- define "castor.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The settings that follow from the values. They override castor.toml. */}}
{{- define "castor.settings" -}}
{{- $name := include "castor.name" . }}
{{- $voters := list }}
{{- range until (ternary 3 1 (ge (int .Values.replicas) 3)) }}
{{- $voters = append $voters (printf "%s-%d" $name .) }}
{{- end }}
CASTOR_KUBERNETES: "1"
CASTOR_CLUSTER__NAME: {{ .Values.clusterName | quote }}
CASTOR_CLUSTER__SEEDS: {{ $name }}-peers.{{ .Release.Namespace }}.svc:8445
CASTOR_CLUSTER__EXPECT: {{ min .Values.replicas 3 | quote }}
CASTOR_CLUSTER__LEAVE_ON_STOP: "true"
CASTOR_FACTORS__VOTERS: {{ toJson $voters | quote }}
CASTOR_HTTP__LISTEN: 0.0.0.0:8443
CASTOR_HTTP__PUBLIC_URL: {{ .Values.publicUrl | quote }}
CASTOR_HTTP__PREFIX: {{ include "castor.prefix" . | quote }}
CASTOR_HTTP__TRUSTED_PROXIES: {{ toJson .Values.trustedProxies | quote }}
CASTOR_OPS__LISTEN: 0.0.0.0:8444
CASTOR_OPS__ALLOW: {{ toJson .Values.monitoring.allow | quote }}
{{- with .Values.requestIdHeader }}
CASTOR_HTTP__REQUEST_ID_HEADER: {{ quote . }}
{{- end }}
{{- if .Values.tlsSecret }}
CASTOR_HTTP__TLS__CERTIFICATE: /etc/castor/tls/tls.crt
CASTOR_HTTP__TLS__KEY: /etc/castor/tls/tls.key
{{- else }}
CASTOR_HTTP__PLAIN_FROM_PROXIES: "true"
{{- end }}
{{- if .Values.usersSecret }}
CASTOR_AUTHN__FILE__PATH: /etc/castor/users/users.toml
{{- end }}
{{- end }}
