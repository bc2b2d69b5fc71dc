# Backups of local-path volumes: each node reports its own.
groups:
  - name: volume-backups
    rules:
      - alert: BackupTooOld
        expr: >-
          time() - (
            max by (node) (mlops_infra_volume_backup_last_success_timestamp_seconds)
            or max by (node) (node_textfile_mtime_seconds{file=~"(.*/)?backup-volumes-enabled[.]prom"})
          ) > scalar(mlops_infra:backup_max_age:seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the volumes on {{ $labels.node }} have had no backup for {{ $value | humanizeDuration }}"
          description: "Longer than `monitoring.backup_max_age` allows."
          runbook: "`mlops-infra backup volumes` makes one, or says why it cannot."
      - alert: VolumeBackupFailed
        expr: max by (node) (mlops_infra_volume_backup_failures) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the last backup of the volumes on {{ $labels.node }} has failed, at least in part"
          description: "A volume was not saved, or not at all destinations of `backup.copies`."
          runbook: "`journalctl -u mlops-infra-volumes` on {{ $labels.node }} has the error. After the repair: `mlops-infra backup volumes`."
      - alert: VolumeBackupIncomplete
        expr: max by (node) (mlops_infra_volume_backup_left_out) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the last backup of the volumes on {{ $labels.node }} lacks {{ $value }} of the ML stores' objects"
          description: "No file can have their names. All else is saved."
          runbook: "`mlops-infra ml status` names them. Rename or delete them, then: `mlops-infra backup volumes`."
