---
# `castor setup write` makes the archive of the host `castor_host` on the controlling machine, from a plan with what the inventory
# says. The name is that of a node, or `proxy`.
- name: Make the plan
  ansible.builtin.set_fact:
    castor_plan: "{{ lookup('ansible.builtin.template', 'plan.toml.j2') | string }}"

- name: Make the archive of this host
  ansible.builtin.command:
    argv: ["{{ ansible_playbook_python }}", "{{ role_path }}/files/archive.py"]
    chdir: "{{ playbook_dir }}"
    stdin: "{{ castor_wanted | to_json }}"
  vars:
    # Files of the operator, by their names in the archive. They may be encrypted with ansible-vault.
    castor_own_files: "{{ {
      'tls/front.pem': castor_secrets ~ '/front.pem',
      'tls/front.key': castor_secrets ~ '/front.key',
      'tls/http-ca.pem': castor_secrets ~ '/http-ca.pem',
      } if castor_secrets and castor_host == 'proxy' else {
      'pki/ca.pem': castor_secrets ~ '/ca.pem',
      'pki/keyring': castor_secrets ~ '/keyring',
      'pki/node.pem': castor_secrets ~ '/' ~ castor_host ~ '/node.pem',
      'pki/node.key': castor_secrets ~ '/' ~ castor_host ~ '/node.key',
      'pki/http.pem': castor_secrets ~ '/' ~ castor_host ~ '/http.pem',
      'pki/http.key': castor_secrets ~ '/' ~ castor_host ~ '/http.key',
      } if castor_secrets else {} }}"
    castor_own_users: "{{ {'users.toml': castor_users_file} if castor_users_file and castor_host != 'proxy' else {} }}"
    castor_own: "{{ castor_own_files | combine(castor_own_users) }}"
    castor_wanted:
      host: "{{ castor_host }}"
      program: "{{ castor_package }}"
      folder: "{{ castor_setup }}"
      check: "{{ ansible_check_mode }}"
      plan: "{{ castor_plan | string }}"
      own_keys: "{{ castor_secrets | length > 0 }}"
      files: "{{ dict(castor_own.keys() | zip(query('ansible.builtin.file', *castor_own.values(), rstrip=False))) if castor_own else {} }}"
      services: "{{ castor_services }}"
      http_port: "{{ castor_http_port }}"
      primary_port: "{{ castor_primary_port }}"
      cluster_port: "{{ castor_cluster_port }}"
      trusted_proxies: "{{ castor_trusted_proxies }}"
      request_id_header: "{{ castor_request_id_header }}"
      journal: "{{ castor_journal | bool | ternary('on', 'off') if castor_journal is defined else 'default' }}"
      extra_config: "{{ castor_extra_config | string }}"
  delegate_to: localhost
  become: false
  check_mode: false
  changed_when: false
  failed_when: false
  no_log: true
  register: castor_made

- name: See whether it could be made
  ansible.builtin.assert:
    that: castor_made.rc == 0
    fail_msg: "{{ castor_made.stderr | default(castor_made.msg, true) }}"
    quiet: true

- name: Note where it is
  ansible.builtin.set_fact:
    castor_archive: "{{ castor_made.stdout | from_json }}"
    # With another archive, as of a host that is node and proxy, the last comparison says nothing.
    castor_compared: ""
  no_log: true
