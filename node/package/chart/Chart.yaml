apiVersion: v2
name: castor
description: SSO server (CAS, SAML 2, OIDC) that is its own highly available cluster
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.25.0-0"
