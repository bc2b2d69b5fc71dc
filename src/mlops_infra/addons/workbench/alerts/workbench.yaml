# The endpoints, the runs and the schedules of `mlops`.
groups:
  - name: workbench
    rules:
      - alert: MlEndpointDown
        # An endpoint gets its autoscaler, with the name of its Deployment, only after its first start.
        expr: >-
          max by (namespace, endpoint) (label_replace(
            kube_deployment_status_replicas_available{deployment=~"serve-.+"} == 0
            and on (namespace, deployment) kube_deployment_spec_replicas > 0
            and on (namespace, deployment) label_replace(
              kube_horizontalpodautoscaler_spec_min_replicas, "deployment", "$1", "horizontalpodautoscaler", "(.+)"),
            "endpoint", "$1", "deployment", "serve-(.+)"))
          unless on (namespace, endpoint) mlops_endpoint_waking
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The endpoint {{ $labels.endpoint }} is down"
          description: "It has had no ready replica for two minutes, so all its requests fail."
          runbook: "`mlops logs {{ $labels.endpoint }}` shows its output; `kubectl -n {{ $labels.namespace }} describe pods -l mlops/endpoint={{ $labels.endpoint }}` shows why a replica waits."
      - alert: MlRouterDown
        expr: max by (namespace) (kube_deployment_status_replicas_available{deployment="mlops-router"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The router of {{ $labels.namespace }} is down"
          description: "Sleeping endpoints cannot wake, and the URL for all language models does not answer."
          runbook: "`kubectl -n {{ $labels.namespace }} describe pods -l mlops/watches=ROUTER` shows why its pod waits."
      - alert: MlEndpointFails
        # 499 is a request whose caller has given up. One that hangs has no status yet.
        # A long answer of a language model does not hang while its engine generates tokens.
        expr: >-
          sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total{code=~"5..|499"}[5m]))
          / sum by (namespace, endpoint) (rate(mlops_endpoint_requests_total[5m])) > 0.05
          or sum by (namespace, endpoint) (mlops_endpoint_hanging_requests unless rate(mlops_endpoint_generated_tokens_total[10m]) > 0)
          > 0.05 * sum by (namespace, endpoint) (increase(mlops_endpoint_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.endpoint }} fail"
          description: "More than 5% of the requests to the endpoint {{ $labels.endpoint }} get a server error, or no answer in time."
          runbook: "`mlops logs {{ $labels.endpoint }}` shows why; `mlops rollback {{ $labels.endpoint }}` serves the previous version."
      - alert: MlProbationFailed
        # A watcher reports it while the version serves, and for an hour after its rollback.
        expr: max by (namespace, endpoint, version) (mlops_endpoint_probation_failed)
        labels: {severity: warning}
        annotations:
          summary: "The version {{ $labels.version }} of {{ $labels.endpoint }} has failed its probation"
          description: "Its callers fare worse than with the version before it."
          runbook: "`mlops ps` says why. If it still serves, run `mlops rollback {{ $labels.endpoint }}`, or accept it with `mlops promote {{ $labels.endpoint }} --end-probation`."
      - alert: MlRunFailed
        # Its Job stays for a day, and the alert for an hour.
        expr: >-
          max by (namespace, person, run) (label_replace(label_replace(
            kube_job_annotations{job_name=~"[a-z]+-[0-9a-f]{8}", annotation_mlops_person!="", annotation_mlops_stopped_as_idle=""}
              and on (namespace, job_name) (kube_job_failed{condition="true"} > 0
                unless on (namespace, job_name) kube_job_failed{condition="true"} offset 1h > 0),
            "person", "$1", "annotation_mlops_person", "(.+)"), "run", "$1", "job_name", ".+-(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "The run {{ $labels.run }} of {{ $labels.person }} has failed"
          description: "Its program has ended with an error, or has reached its time limit."
          runbook: "`mlops logs {{ $labels.run }}` shows why."
      - alert: MlRunStoppedAsIdle
        # The queue stops a run by ending the time of its Job, which then counts as failed.
        expr: >-
          max by (namespace, person, run) (label_replace(label_replace(
            kube_job_annotations{job_name=~"[a-z]+-[0-9a-f]{8}", annotation_mlops_person!="", annotation_mlops_stopped_as_idle!=""}
              and on (namespace, job_name) (kube_job_failed{condition="true"} > 0
                unless on (namespace, job_name) kube_job_failed{condition="true"} offset 1h > 0),
            "person", "$1", "annotation_mlops_person", "(.+)"), "run", "$1", "job_name", ".+-(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "The run {{ $labels.run }} of {{ $labels.person }} was stopped"
          description: "All its GPUs were idle for longer than `ml.idle_gpus`, and somebody was waiting for them."
          runbook: "`mlops pull {{ $labels.run }}` fetches its saved files; `mlops logs {{ $labels.run }}` shows its output."
      - alert: MlScheduleFailed
        # Of the Jobs that start its runs, the newest that has ended.
        expr: >-
          max by (namespace, schedule) (
            topk by (namespace, schedule) (1, label_replace(
              kube_job_created{job_name=~"scheduled-.+"} and on (namespace, job_name)
                (kube_job_failed{condition="true"} > 0 or kube_job_complete{condition="true"} > 0),
              "schedule", "$1", "job_name", "scheduled-(.+)-[0-9]+"))
            and on (namespace, job_name) kube_job_failed{condition="true"} > 0)
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} has failed"
          description: "Its last run has failed, was stopped, or has missed its deadline."
          runbook: "`mlops logs {{ $labels.schedule }}` shows why; `mlops schedule {{ $labels.schedule }} --now` tries again."
      - alert: MlScheduleLate
        # Its time has not been taken up, or the Job for it is still in the queue, where no deadline counts.
        # A kube-state-metrics without the label `timezone` computes the next time in UTC.
        expr: >-
          max by (namespace, schedule) (
            label_replace(
              time() - kube_cronjob_next_schedule_time{cronjob=~"scheduled-.+"} > 0
                and on (namespace, cronjob) kube_cronjob_status_active == 0
                and on (namespace, cronjob) kube_cronjob_info{timezone!=""},
              "schedule", "$1", "cronjob", "scheduled-(.+)")
            or label_replace(
              kube_job_status_active{job_name=~"scheduled-.+"} == 0 unless on (namespace, job_name)
                (kube_job_failed{condition="true"} > 0 or kube_job_complete{condition="true"} > 0),
              "schedule", "$1", "job_name", "scheduled-(.+)-[0-9]+"))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} has not started"
          description: "Its time was more than 15 minutes ago."
          runbook: "`mlops ps --all` shows what runs; `mlops-infra doctor` checks the queue; `mlops schedule {{ $labels.schedule }} --now` replaces a start that the queue has given up."
      - alert: MlNodeDiskShort
        expr: max by (node) (mlops_node_disk_is_short) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node }} is full, so it takes no new runs"
          description: "Pruning its caches has not freed enough. Runs that write much are stopped, and the kubelet evicts pods if it fills further."
          runbook: "`mlops-infra doctor` names what fills it. All works again within a minute of there being room."
      - alert: MlResultsWait
        expr: max by (node, team, run) (mlops_node_unsaved_results)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Results of the run {{ $labels.run }} of {{ $labels.team }} wait on {{ $labels.node }}"
          description: "They could not be stored, so that node has the only copy. It keeps them."
          runbook: "`mlops-infra doctor` says why. Free the disk or the storage that is full, or give them up with `mlops rm {{ $labels.run }} --unsaved`."
