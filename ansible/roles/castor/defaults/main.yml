---
castor_package: "{{ (playbook_dir ~ '/../bin/castor') is file | ternary(playbook_dir ~ '/../bin/castor', '/usr/bin/castor') }}"
# Not in the folder of the inventory: Ansible would read its files as one.
castor_setup: "{{ playbook_dir }}/clusters/{{ inventory_dir | basename }}"
castor_cluster_name: castor
castor_application: ""
castor_user: testuser
castor_certificate: ""
castor_key: ""
castor_secrets: ""
castor_users_file: ""
castor_services: ""
castor_zone: ""
castor_http_port: 8443
castor_primary_port: 8446
castor_cluster_port: 8445
castor_trusted_proxies: "{{ groups['castor_proxy'] | default([]) | map('extract', hostvars, 'castor_address') | select('defined') | list }}"
castor_request_id_header: "{{ 'Castor-Request-Id' if groups['castor_proxy'] | default([]) else '' }}"
castor_ops_allow: "{{ groups['castor_monitoring'] | default([]) | map('extract', hostvars, 'castor_address') | select('defined') | list }}"
castor_extra_config: ""
