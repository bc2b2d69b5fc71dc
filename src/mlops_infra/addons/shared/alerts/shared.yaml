# The shared folder of the teams.
groups:
  - name: shared
    rules:
      - alert: SharedFolderFails
        expr: shared_folder_works == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "/shared does not work on {{ $labels.node }}"
          description: "{{ $labels.node }} cannot use the storage of `ml.shared`. Runs and notebooks there may wait, hang or fail to write."
          runbook: "`mlops-infra doctor --only shared` names the cause. The node recovers by itself when the storage is back."
