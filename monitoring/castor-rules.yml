# Alert rules for Prometheus 2.42 and later. docs/operating/monitoring.md says how to install them, and
# docs/reference/alerts.md has the runbook of each alert.
#
# severity: critical = wake somebody, warning = look at it during the day, info = when there is time.
#
# An alert about one node has the node name in the label `name`. A node of an older release does not export its name, so the
# text falls back to `instance`.
groups:
  - name: castor-recorded
    rules:
      # The only place that names the job. Each cluster has a job of its own; for several, write {job=~"castor.*"}.
      - record: instance:castor_up
        expr: up{job="castor"}
      # Always 1, and exactly one series for each target. A node that is down keeps its last name for a week.
      - record: instance:castor_node:info
        expr: |
          group by (job, instance, name) (
            topk by (job, instance) (1, castor_node_info or on (job, instance) last_over_time(castor_node_info[7d]))
            or on (job, instance) group by (job, instance) (castor_ready or instance:castor_up)
          )
      # Nodes that reach no other node. The last survivor is left out: the fault is with the nodes that are down.
      - record: instance:castor_isolated
        expr: |
          group by (job, instance) (castor_cluster_connectivity{state="isolated"} == 1)
          unless on (job) (sum by (job) (instance:castor_up) == 1 and count by (job) (instance:castor_up) > 1)
      # Nodes that are down or isolated. Each has its own alert, which also explains why the other nodes miss it.
      - record: instance:castor_missing
        expr: instance:castor_node:info and on (job, instance) (instance:castor_up == 0 or instance:castor_isolated)
      - record: job:castor_missing:count
        expr: count by (job) (instance:castor_missing) or 0 * count by (job) (instance:castor_up)
      # Peers that a node does not reach, unless one of the two is missing.
      - record: instance_peer:castor_link_down
        expr: |
          group by (job, instance, name, peer) (
            (castor_cluster_peer_reachable == 0) * on (job, instance) group_left (name) instance:castor_node:info
            unless on (job, instance) instance:castor_missing
            unless on (job, peer) label_replace(instance:castor_missing, "peer", "$1", "name", "(.+)")
          )
      # The largest number of such peers of one node. A missing node without a known name explains one of them. A node of an
      # older release exports only the number of its dead members.
      - record: job:castor_links_down:max
        expr: |
          max by (job) (
            count by (job, instance) (instance_peer:castor_link_down)
            - on (job) group_left () (count by (job) (instance:castor_missing{name=""}) or 0 * job:castor_missing:count)
            or
            (castor_cluster_members{state="dead"} unless on (job, instance) castor_cluster_connectivity)
            - on (job) group_left () job:castor_missing:count
          ) > 0
      # Requests a second. Health checks are left out, because a proxy sends them at night, too.
      - record: job:castor_http_requests:rate5m
        expr: sum by (job) (rate(castor_http_requests_total{endpoint!~".*/actuator/.*"}[5m]))
      # The 503s of ready nodes after which the reverse proxy tries another node: those of GET requests and validations. A
      # proxy to which the node hands requests back also retries the POST requests of OIDC and SAML.
      - record: instance:castor_http_requests_retried:rate5m
        expr: |
          (
            sum by (job, instance) (
              rate(castor_http_requests_total{code="503",method=~"GET|HEAD",endpoint!~".*/actuator/.*"}[5m])
              or rate(castor_http_requests_total{code="503",endpoint=~".*[vV]alidate"}[5m])
              or rate(castor_http_requests_total{code="503",endpoint=~"(?i).*(authorize|token|profile|introspect|revoke|deviceAuthorization|/SSO)"}[5m])
                and on (job, instance) rate(castor_http_handed_back_total[5m]) > 0
            )
            or 0 * sum by (job, instance) (rate(castor_http_requests_total{endpoint!~".*/actuator/.*"}[5m]) > 0)
          )
          and on (job, instance) min_over_time(castor_ready[5m]) == 1
      # Requests that failed for the client. The proxy hides the errors of a node that is not ready. A retried request fails
      # only if every node refuses it, so the node with the fewest 503s gives their number. That does not hold in a partition,
      # where each side refuses the tickets that the other side accepts.
      - record: job:castor_http_requests_failed:rate5m
        expr: |
          sum by (job) (
            rate(castor_http_requests_total{code=~"5..",endpoint!~".*/actuator/.*"}[5m])
            and on (job, instance) min_over_time(castor_ready[5m]) == 1
          )
          - sum by (job) (instance:castor_http_requests_retried:rate5m)
          + (
            min by (job) (instance:castor_http_requests_retried:rate5m)
            unless on (job) (max_over_time(instance:castor_isolated[5m]) or max_over_time(job:castor_links_down:max[5m]))
            or 0 * job:castor_http_requests:rate5m
          )
          or 0 * job:castor_http_requests:rate5m
      # Those that took longer than 2.5 s.
      - record: job:castor_http_requests_slow:rate5m
        expr: |
          sum by (job) (rate(castor_http_request_duration_seconds_count{endpoint!~".*/actuator/.*"}[5m]))
          - sum by (job) (rate(castor_http_request_duration_seconds_bucket{endpoint!~".*/actuator/.*",le="2.5"}[5m]))

  - name: castor-nodes
    rules:
      - alert: CastorTargetsAbsent
        expr: absent(instance:castor_up)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus knows no Castor node.
          description: No target has the job that the rules watch, so no other alert can fire.
          runbook_url: docs/reference/alerts.md#castortargetsabsent
      - alert: CastorDown
        expr: count by (job) (instance:castor_up) unless count by (job) (castor_ready == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No Castor node takes requests.
          description: "None of the {{ $value }} nodes of {{ $labels.job }} is ready: nobody can sign in."
          runbook_url: docs/reference/alerts.md#castordown
      - alert: CastorOneNodeLeft
        expr: count by (job) (castor_ready == 1) == 1 and count by (job) (instance:castor_up) > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Only one Castor node is left.
          description: "One node of {{ $labels.job }} does all the work. If it fails, everybody has to sign in again."
          runbook_url: docs/reference/alerts.md#castoronenodeleft
      - alert: CastorNodeDown
        expr: |
          (instance:castor_up == 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Prometheus does not reach a Castor node.
          description: "{{ or $labels.name $labels.instance }} does not answer."
          runbook_url: docs/reference/alerts.md#castornodedown
      - alert: CastorNodeNotReady
        expr: |
          (castor_ready == 0 unless on (job, instance) instance:castor_isolated)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A Castor node takes no requests.
          description: "{{ or $labels.name $labels.instance }} runs, but is not ready."
          runbook_url: docs/reference/alerts.md#castornodenotready
      - alert: CastorNodeNotWatched
        expr: |
          max by (job) (sum by (job, instance) (castor_cluster_members{state!="dead"}))
          > count by (job) (instance:castor_up)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Prometheus does not watch all nodes of the cluster.
          description: "{{ $labels.job }} has {{ $value }} nodes, and Prometheus has fewer targets."
          runbook_url: docs/reference/alerts.md#castornodenotwatched
      - alert: CastorNodeIsolated
        expr: instance:castor_node:info and on (job, instance) instance:castor_isolated
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A Castor node reaches no other node.
          description: >-
            {{ or $labels.name $labels.instance }} is isolated.
            {{- $node := printf "{job=%q,instance=%q}" $labels.job $labels.instance }}
            {{- range query (print "castor_cluster_peer_reachable" $node " == 0") | sortByLabel "peer" }}
            It does not reach {{ .Labels.peer }}.
            {{- end }}
            {{- range query (print "castor_cluster_seed_unreachable" $node " == 1") | sortByLabel "seed" }}
            Seed {{ .Labels.seed }}: {{ .Labels.reason }}.
            {{- end }}
          runbook_url: docs/reference/alerts.md#castornodeisolated
      # One alert for the cluster, because neither end of a broken link is known to be at fault.
      - alert: CastorPeerDead
        expr: job:castor_links_down:max
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Castor nodes do not reach each other.
          description: >-
            Links between nodes of {{ $labels.job }} are down.
            {{- range query (printf "instance_peer:castor_link_down{job=%q}" $labels.job) | sortByLabel "peer" | sortByLabel "name" }}
            {{ .Labels.name }} does not reach {{ .Labels.peer }}.
            {{- end }}
          runbook_url: docs/reference/alerts.md#castorpeerdead
      # A seed is an address and has no node name. So each missing node, and each peer that is not reached, explains one seed.
      - alert: CastorSeedUnreachable
        expr: |
          count by (job, seed) (
            castor_cluster_seed_unreachable == 1
            and on (job, instance) (
              count by (job, instance) (castor_cluster_seed_unreachable == 1)
              - on (job, instance) (count by (job, instance) (instance_peer:castor_link_down) or on (job, instance) 0 * castor_ready)
              > on (job) group_left () job:castor_missing:count
            )
            unless on (job, instance) instance:castor_isolated
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A seed of the Castor cluster does not answer.
          description: >-
            Nodes of {{ $labels.job }} have not reached the seed {{ $labels.seed }} since they started.
            {{- $seed := printf "castor_cluster_seed_unreachable{job=%q,seed=%q}" $labels.job $labels.seed }}
            {{- range query (print $seed " * on (job, instance) group_left (name) castor_node_info") | sortByLabel "name" }}
            From {{ .Labels.name }}: {{ .Labels.reason }}.
            {{- end }}
          runbook_url: docs/reference/alerts.md#castorseedunreachable

  - name: castor-replication
    rules:
      # Names the node that is behind. An unreachable node acknowledges nothing, and has another alert. A node of an older
      # release does not say which peers it reaches, so the second part names the node that waits.
      - alert: CastorReplicationBehind
        expr: |
          max by (job, name) (
            label_replace(
              castor_replication_lag_seconds > 10 and on (job, instance, peer) castor_cluster_peer_reachable == 1,
              "name", "$1", "peer", "(.+)"
            )
          )
          or
          count by (job, instance) (castor_replication_lag_seconds > 10 unless on (job, instance) castor_cluster_connectivity)
          > on (job, instance) sum by (job, instance) (castor_cluster_members{state="dead"})
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A Castor node is behind with replication.
          description: >-
            {{ if $labels.name }}{{ $labels.name }} has not acknowledged changes for {{ $value | humanizeDuration }}.
            {{- else }}{{ $labels.instance }} has waited for {{ $value }} other nodes for more than 10 s.{{ end }}
          runbook_url: docs/reference/alerts.md#castorreplicationbehind
      - alert: CastorDivergence
        expr: |
          (increase(castor_replication_divergence_total[1h]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: Two Castor nodes had different states of a ticket.
          description: "{{ or $labels.name $labels.instance }} differed from {{ $labels.peer }} for no known reason."
          runbook_url: docs/reference/alerts.md#castordivergence
      - alert: CastorClaimConflict
        expr: |
          (increase(castor_claim_decided_conflict_total[1h]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A ticket may have been valid twice.
          description: "{{ or $labels.name $labels.instance }} has seen two different decisions about one ticket."
          runbook_url: docs/reference/alerts.md#castorclaimconflict
      - alert: CastorPeerFenced
        expr: |
          (increase(castor_replication_peers_fenced_total[1h]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A Castor node sends inconsistent data.
          description: "{{ or $labels.name $labels.instance }} ignores another node until that one restarts."
          runbook_url: docs/reference/alerts.md#castorpeerfenced
      - alert: CastorFault
        expr: |
          (
            increase(castor_replication_digests_mended_total[1h]) > 0
            or increase(castor_replication_restarts_total[1h]) > 0
            or (castor_replication_oversize_total unless castor_replication_oversize_total offset 1h) > 0
            or increase(castor_replication_oversize_total[1h]) > 0
          )
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A Castor node has repaired a fault of its own.
          description: "A counter of {{ or $labels.name $labels.instance }} that must stay 0 has risen."
          runbook_url: docs/reference/alerts.md#castorfault
      # The host whose clock is wrong differs from all others; each of those differs from one.
      - alert: CastorClockWrong
        expr: |
          (min by (job, instance) (abs(castor_cluster_clock_offset_seconds)) > 2)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of a host differs from the others.
          description: "The clock of {{ or $labels.name $labels.instance }} differs by {{ $value }} s or more from that of every other host."
          runbook_url: docs/reference/alerts.md#castorclockwrong

  - name: castor-files
    rules:
      - alert: CastorCertificateExpires
        expr: |
          (castor_certificate_expiry_timestamp_seconds - time() < 14 * 86400)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A certificate of a Castor node expires soon.
          description: "The certificate {{ $labels.cert }} of {{ or $labels.name $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: docs/reference/alerts.md#castorcertificateexpires
      - alert: CastorCertificateExpires
        expr: |
          (castor_certificate_expiry_timestamp_seconds - time() < 2 * 86400)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: critical
        annotations:
          summary: A certificate of a Castor node expires soon.
          description: "The certificate {{ $labels.cert }} of {{ or $labels.name $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: docs/reference/alerts.md#castorcertificateexpires
      - alert: CastorDegraded
        expr: |
          (castor_degraded == 1)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A Castor node leaves out something that has a mistake.
          description: "{{ or $labels.name $labels.instance }} works without a user, an application, a setting or a directory."
          runbook_url: docs/reference/alerts.md#castordegraded
      - alert: CastorSamlMetadataNotRenewed
        expr: |
          (castor_saml_metadata_failing_sources > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Castor gets no new SAML metadata from a server.
          description: "{{ or $labels.name $labels.instance }} cannot fetch the metadata of a federation or an application, or has to refuse it."
          runbook_url: docs/reference/alerts.md#castorsamlmetadatanotrenewed
      # A node fetches it every hour, and after a failure every minute.
      - alert: CastorUpstreamMetadataNotRenewed
        expr: |
          (time() - castor_upstream_metadata_fetched_timestamp_seconds > 2 * 3600 or castor_upstream_metadata_fetched_timestamp_seconds == 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Castor gets no new metadata from another provider.
          description: "{{ or $labels.name $labels.instance }} cannot fetch the metadata or the keys of {{ $labels.provider }}, or has to refuse them."
          runbook_url: docs/reference/alerts.md#castorupstreammetadatanotrenewed
      - alert: CastorUpstreamCertificateExpires
        expr: min by (job, provider) (castor_upstream_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: The certificate of another provider expires soon.
          description: "The last certificate of {{ $labels.provider }} expires in {{ $value | humanizeDuration }}."
          runbook_url: docs/reference/alerts.md#castorupstreamcertificateexpires
      - alert: CastorReloadRefused
        expr: |
          (castor_config_reload_success == 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A Castor node has refused a changed file.
          description: "{{ or $labels.name $labels.instance }} works with the old content of a file."
          runbook_url: docs/reference/alerts.md#castorreloadrefused
      - alert: CastorMixedVersions
        expr: count by (job) (count by (job, version, revision) (castor_build_info)) > 1
        for: 2h
        labels:
          severity: warning
        annotations:
          summary: The Castor nodes run different releases.
          description: "{{ $labels.job }} runs {{ $value }} releases, for longer than an upgrade takes."
          runbook_url: docs/reference/alerts.md#castormixedversions
      - alert: CastorUpgradeOpen
        expr: max by (job) (castor_cluster_upgrade_state{state="open"}) == 1
        for: 7d
        labels:
          severity: info
        annotations:
          summary: An upgrade of the Castor cluster is not finished.
          description: "{{ $labels.job }} can still go back to the previous release, and does not use all of the new one."
          runbook_url: docs/reference/alerts.md#castorupgradeopen

  - name: castor-capacity
    rules:
      - alert: CastorSessionsNearLimit
        expr: max by (job, kind) (castor_tickets / castor_tickets_limit) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The Castor cluster has almost as many sessions as it may.
          description: "Tickets of the kind {{ $labels.kind }} in {{ $labels.job }} are at {{ $value | humanizePercentage }} of the limit."
          runbook_url: docs/reference/alerts.md#castorsessionsnearlimit
      - alert: CastorTicketStoreNearLimit
        expr: max by (job) (castor_ticket_store_bytes / (castor_ticket_store_limit_bytes > 0)) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The tickets of the Castor cluster are near their memory limit.
          description: "The ticket store of {{ $labels.job }} is at {{ $value | humanizePercentage }} of its limit. At 100% logins are refused."
          runbook_url: docs/reference/alerts.md#castorticketstorenearlimit
      # Six weeks, as `castor capacity` has it. Every node judges the whole cluster once an hour.
      - alert: CastorCapacityRunsOut
        expr: min by (job, figure) (castor_capacity_left_seconds) < 42 * 86400
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The Castor cluster reaches a limit within weeks.
          description: "At the present trend, {{ $labels.job }} reaches its limit for {{ $labels.figure }} in {{ $value | humanizeDuration }}."
          runbook_url: docs/reference/alerts.md#castorcapacityrunsout
      # A load that is high and flat has no trend, and so no date.
      - alert: CastorCapacityShort
        expr: max by (job) (castor_capacity_peak_ratio{figure="processor"}) > 0.8
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The Castor cluster could hardly carry its peak after a loss.
          description: "After the worst loss, the peak of {{ $labels.job }} would take {{ $value | humanizePercentage }} of the processors."
          runbook_url: docs/reference/alerts.md#castorcapacityshort
      - alert: CastorOpenFilesNearLimit
        expr: |
          (process_open_fds / process_max_fds > 0.8 and on (job, instance) castor_ready)
          * on (job, instance) group_left (name) instance:castor_node:info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A Castor node has almost as many open files as it may.
          description: "{{ or $labels.name $labels.instance }} is at {{ $value | humanizePercentage }} of its limit for files and connections."
          runbook_url: docs/reference/alerts.md#castoropenfilesnearlimit

  - name: castor-people
    rules:
      # At least 3 requests a minute, so that one failure at night wakes nobody.
      - alert: CastorErrors
        expr: |
          job:castor_http_requests_failed:rate5m / job:castor_http_requests:rate5m > 0.01
          and job:castor_http_requests_failed:rate5m > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: People see errors of Castor.
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail."
          runbook_url: docs/reference/alerts.md#castorerrors
      - alert: CastorSlow
        expr: |
          job:castor_http_requests_slow:rate5m / job:castor_http_requests:rate5m > 0.05
          and job:castor_http_requests_slow:rate5m > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: People wait for Castor.
          description: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} take longer than 2.5 s."
          runbook_url: docs/reference/alerts.md#castorslow
      - alert: CastorSignInsFail
        expr: sum by (job, handler, outcome) (rate(castor_authn_attempts_total{outcome=~"busy|unavailable"}[5m])) > 0.05
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Castor cannot check passwords.
          description: "Sign-ins to {{ $labels.job }} with {{ $labels.handler }} end with: {{ $labels.outcome }}."
          runbook_url: docs/reference/alerts.md#castorsigninsfail
      # Anybody can send a wrong answer, so these count only while nobody gets in.
      - alert: CastorUpstreamSignInsFail
        expr: |
          sum by (job, provider) (increase(castor_upstream_sign_ins_total{outcome=~"silent|invalid|not_fresh|missing|not_now"}[10m])) >= 5
          unless sum by (job, provider) (increase(castor_upstream_sign_ins_total{outcome="accepted"}[10m])) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: People cannot sign in at another provider.
          description: "Sign-ins to {{ $labels.job }} through {{ $labels.provider }} fail, and none has succeeded for 10 minutes."
          runbook_url: docs/reference/alerts.md#castorupstreamsigninsfail
      - alert: CastorFactorsFail
        expr: sum by (job) (rate(castor_factors_checks_total{outcome="undecided"}[5m])) > 0.05
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Castor cannot check second factors.
          description: "People who need a second factor cannot sign in to {{ $labels.job }}."
          runbook_url: docs/reference/alerts.md#castorfactorsfail
      # Nodes that have just started do not vote for a minute.
      - alert: CastorFactorChangesFail
        expr: sum by (job) (rate(castor_factors_changes_total{outcome="no_quorum"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Changes of second factors do not reach most of the nodes that decide.
          description: "In {{ $labels.job }}, people cannot change their second factors, and the help desk cannot reset them."
          runbook_url: docs/reference/alerts.md#castorfactorchangesfail
      - alert: CastorFactorsWithoutQuorum
        expr: |
          (increase(castor_factor_without_quorum_total[1h]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A Castor node has accepted second factors without the MFA quorum.
          description: "{{ or $labels.name $labels.instance }} has accepted codes or passkeys without the MFA quorum in the last hour."
          runbook_url: docs/reference/alerts.md#castorfactorswithoutquorum
      - alert: CastorLogLost
        expr: |
          (rate(castor_log_dropped_total[5m]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A Castor node drops log lines.
          description: "{{ or $labels.name $labels.instance }} drops log lines, because its output is not read fast enough."
          runbook_url: docs/reference/alerts.md#castorloglost
      - alert: CastorAuditLost
        expr: |
          (rate(castor_audit_dropped_total[5m]) > 0)
          * on (job, instance) group_left (name) instance:castor_node:info
        labels:
          severity: warning
        annotations:
          summary: A Castor node loses audit events.
          description: "{{ or $labels.name $labels.instance }} cannot write {{ $value }} events a second."
          runbook_url: docs/reference/alerts.md#castorauditlost
      - alert: CastorMailFails
        expr: sum by (job) (increase(castor_mail_notices_total{outcome=~"failed|dropped"}[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: The mail server takes no mail of Castor.
          description: "People of {{ $labels.job }} are not told what happens to their second factors."
          runbook_url: docs/reference/alerts.md#castormailfails
