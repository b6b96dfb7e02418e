---
# Every node must say that it and all others are ready. One alone would say so even if the network between them is divided.
# A node that has just started may not vote on one-time codes yet. If most were such nodes, nobody could use a code.
# After the loss of all nodes, none is ready until the operator has restored the backup.
- name: Ask each node whether all are ready
  ansible.builtin.shell: test ! -e /etc/castor/castor.toml || castor status --json
  environment:
    PATH: /usr/local/bin:/usr/bin:/bin
  delegate_to: "{{ castor_node }}"
  loop: "{{ groups['castor'] }}"
  loop_control:
    loop_var: castor_node
    label: "{{ castor_node }}"
  vars:
    # Those that this play has looked at. The others may not be installed yet.
    castor_nodes: "{{ groups['castor'] | map('extract', hostvars, 'castor_state') | select('defined') | list }}"
    # Not by the exit code: that is 3 for a seed that is not installed yet, or was removed.
    castor_seen: "{{ castor_status.stdout | from_json if castor_status.stdout else {} }}"
  check_mode: false
  changed_when: false
  failed_when: castor_status.rc not in [0, 3]
  register: castor_status
  until: >-
    (castor_status.rc == 0 and castor_status.stdout == '') or
    castor_seen.missing_documents.reason | default('') == 'expected' or
    (castor_seen.state | default('') == 'ready' and
    castor_seen.members | selectattr('state', 'equalto', 'ready') | selectattr('link') | list | length == castor_seen.members | length and
    castor_seen.members | length >= castor_nodes | length - 1 and
    castor_seen.votes_on_codes_in_seconds | default(0, true) == 0)
  retries: 150
  delay: 1

- name: Note that they are
  ansible.builtin.set_fact:
    castor_were_ready: true
  delegate_to: "{{ groups['castor'] | first }}"
  delegate_facts: true
