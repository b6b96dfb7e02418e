---
argument_specs:
  main:
    short_description: Installs one Castor node and waits until it is ready.
    options:
      castor_node_name:
        description: Name of the node in the cluster, 1 to 32 characters of a-z, 0-9 and dash; the name in its certificate.
        type: str
        required: true
      castor_address:
        description: IP address the other nodes and the proxy reach this node at.
        type: str
        required: true
      castor_public_url:
        description: The address people see, such as https://sso.example.org/cas.
        type: str
        required: true
      castor_package:
        description: >-
          Path of the program on the controlling machine, which runs it, too. By default that of the archive with these plays,
          or of the package.
        type: path
      castor_setup:
        description: >-
          Folder on the controlling machine with all that `castor setup write` makes and keeps: authority and keys, users,
          definitions. Keep a copy of it. By default clusters/ beside the playbook, and in it the name of the inventory's folder.
        type: path
      castor_cluster_name:
        description: Name of the cluster, the same on every node.
        type: str
        default: castor
      castor_application:
        description: The first application that people sign in to, such as https://app.example.org/. Needed without `castor_services`.
        type: str
        default: ""
      castor_user:
        description: The first user. The password is in the file first-password of `castor_setup`.
        type: str
        default: testuser
      castor_certificate:
        description: PEM file on the controlling machine with the certificate that browsers see, and its chain. By default one is made for trying out.
        type: path
        default: ""
      castor_key:
        description: PEM file with its private key.
        type: path
        default: ""
      castor_users_file:
        description: Users file on the controlling machine, instead of users.toml in `castor_setup`.
        type: path
        default: ""
      castor_services:
        description: Folder of service definitions on the controlling machine, instead of services/ in `castor_setup`.
        type: path
        default: ""
      castor_secrets:
        description: >-
          Folder on the controlling machine with keys that were made in another way, instead of authority/ in `castor_setup`:
          ca.pem, keyring, and for each node NODE/node.pem, NODE/node.key (cluster), NODE/http.pem, NODE/http.key (HTTPS). For the
          proxy front.pem, front.key and http-ca.pem. Needs `castor_users_file` and `castor_services`.
        type: path
        default: ""
      castor_zone:
        description: Zone of the node, such as its site; empty when the cluster is at one.
        type: str
        default: ""
      castor_http_port:
        description: TCP port of the CAS listener. It speaks HTTPS with http.pem.
        type: int
        default: 8443
      castor_primary_port:
        description: TCP port that nginx prefers. It is open only while the node reaches the majority of the cluster.
        type: int
        default: 8446
      castor_cluster_port:
        description: UDP port for replication and gossip.
        type: int
        default: 8445
      castor_trusted_proxies:
        description: >-
          Addresses of the proxies that are believed about client address, scheme and request id. By default those of the group
          castor_proxy.
        type: list
        elements: str
      castor_request_id_header:
        description: >-
          Header that the proxies overwrite with a request id; empty when they do not. By default Castor-Request-Id where the group
          castor_proxy has hosts, whose proxies do.
        type: str
      castor_ops_allow:
        description: Addresses beside loopback that may read health and metrics. By default those of the group castor_monitoring.
        type: list
        elements: str
      castor_journal:
        description: >-
          Whether the nodes keep a journal, so that sessions survive a crash of all nodes. By default true for a new `castor_setup`
          folder, and otherwise as in the last run. With `castor_secrets` there is no such folder, and the default is false.
        type: bool
      castor_extra_config:
        description: TOML for the configuration. Sections that it has already are extended, and keys replaced.
        type: str
        default: ""
