---
# Removes the hosts of the group castor_removed from the cluster. They may be gone already.
- name: Tell the proxies and the monitoring
  ansible.builtin.import_playbook: proxies.yml

- name: Stop the nodes
  hosts: castor_removed
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  ignore_unreachable: true
  tasks:
    - name: See whether it serves
      ansible.builtin.command: castor status
      environment:
        PATH: /usr/local/bin:/usr/bin:/bin
      check_mode: false
      changed_when: false
      failed_when: false
      register: castor_asked

    - name: Wait until all nodes are ready
      ansible.builtin.include_role:
        name: castor
        tasks_from: gate
      when: "' is ready' in castor_asked.stdout | default('')"

    - name: Let the node finish its requests and stop
      ansible.builtin.systemd_service:
        name: castor
        state: stopped
        enabled: false

- name: Make the others forget them
  hosts: castor[0]
  become: true
  gather_facts: false
  environment:
    PATH: /usr/local/bin:/usr/bin:/bin
  tasks:
    - name: List the members
      ansible.builtin.command: castor members list --json
      check_mode: false
      changed_when: false
      register: castor_members

    # For some seconds after a node has stopped it still counts as running.
    - name: Remove those that are gone
      ansible.builtin.command: "castor members remove {{ item }}"
      loop: "{{ castor_known | intersect(castor_gone) }}"
      vars:
        castor_known: "{{ (castor_members.stdout | from_json).members | rejectattr('state', 'search', 'banned') | map(attribute='node') | list }}"
        castor_gone: "{{ groups['castor_removed'] | default([]) | map('extract', hostvars, 'castor_node_name') | list }}"
      when: not ansible_check_mode
      changed_when: true
      register: castor_forgotten
      until: castor_forgotten.rc == 0
      retries: 30
      delay: 1

- name: See that all nodes are ready
  ansible.builtin.import_playbook: ready.yml
