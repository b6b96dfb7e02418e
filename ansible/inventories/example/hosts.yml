---
all:
  children:
    castor:
      hosts:
        cas1.example.org:
          castor_node_name: cas1
          castor_address: 10.0.0.1
        cas2.example.org:
          castor_node_name: cas2
          castor_address: 10.0.0.2
        cas3.example.org:
          castor_node_name: cas3
          castor_address: 10.0.0.3
    castor_proxy:
      hosts:
        sso.example.org:
          castor_address: 10.0.0.10
    castor_monitoring:
      hosts:
        monitoring.example.org:
          castor_address: 10.0.0.20
  vars:
    castor_cluster_name: example
    castor_public_url: https://sso.example.org/cas
    castor_application: https://app.example.org/
    castor_journal: true
