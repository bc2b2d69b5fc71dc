# The read-only folders of `ml.folders`.
groups:
  - name: folders
    rules:
      - alert: DataFolderFails
        expr: data_folder_works == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The folder {{ $labels.folder }} does not work on {{ $labels.node }}"
          description: "No new run, notebook or replica that needs {{ $labels.folder }} starts on {{ $labels.node }}."
          runbook: "`mlops-infra doctor --only folders` names the cause. The node recovers by itself when the folder is back."
