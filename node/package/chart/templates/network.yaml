apiVersion: v1
kind: Service
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "castor.selector" . | nindent 4 }}
  ports:
    - {name: {{ ternary "http" "https" (empty .Values.tlsSecret) }}, port: {{ .Values.service.port }}, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "castor.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # A pod becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "castor.selector" . | nindent 4 }}
  ports:
    - {name: peers, port: 8445, protocol: UDP}
    - {name: ops, port: 8444}
{{- if .Values.ingress.enabled }}
{{- $host := (urlParse .Values.publicUrl).hostname }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
  annotations:
    {{- /* A redirect repeats the service URL, and does not fit the default buffer of ingress-nginx. */}}
    {{- $buffers := dict "nginx.ingress.kubernetes.io/proxy-buffer-size" "32k" "nginx.ingress.kubernetes.io/proxy-busy-buffers-size" "64k" }}
    {{- if hasKey (.Values.ingress.annotations | default dict) "nginx.ingress.kubernetes.io/proxy-buffer-size" }}
    {{- $buffers = dict }}
    {{- end }}
    {{- include "castor.override" (list $buffers .Values.ingress.annotations) | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      {{- with .Values.ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "castor.name" . }}
                port: {number: {{ .Values.service.port }}}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "castor.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "castor.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "castor.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8445, protocol: UDP}]
      from:
        - podSelector:
            matchLabels:
              {{- include "castor.selector" . | nindent 14 }}
    - ports: [{port: 8443}]
      from:
        {{- with .Values.networkPolicy.from }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range .Values.trustedProxies }}
        - ipBlock: {cidr: {{ ternary . (printf "%s/%s" . (ternary "128" "32" (contains ":" .))) (contains "/" .) | quote }}}
        {{- end }}
        {{- end }}
    # Castor itself limits everything but the probes to monitoring.allow.
    - ports: [{port: 8444}]
{{- end }}
