name: ml
title: ML services
graphs:
  - {title: Ready pods, unit: short, queries: {
      '{{pod}}': 'sum by (pod) (kube_pod_status_ready{namespace="mlops-ml", condition="true"})'}}
  - {title: Memory, unit: bytes, queries: {
      '{{pod}}': 'sum by (pod) (container_memory_working_set_bytes{namespace="mlops-ml", container!=""})'}}
  - {title: Database, unit: bytes, queries: {size: 'max(cnpg_pg_database_size_bytes{datname="ml"})'}}
  - {title: Replicas of the database, unit: short, queries: {streaming: 'max(cnpg_pg_replication_streaming_replicas)'}}
  - {title: Objects by bucket, unit: bytes, queries: {'{{bucket}}': 'max by (bucket) (mlops_infra_ml_store_bytes)'}}
  - {title: Free for objects, unit: bytes, queries: {
      '{{node}}': 'max by (node) (garage_local_disk_avail{volume="data"})'}}
  - {title: S3 requests, unit: reqps, queries: {all: 'sum(rate({__name__=~"(garage_)?api_s3_request_counter.*"}[5m]))'}}
  - {title: GPU hours of the last day by team, unit: short, queries: {
      '{{team}} held': 'sum by (team) (increase(mlops_gpu_held_seconds_total[1d])) / 3600',
      '{{team}} used': 'sum by (team) (increase(mlops_gpu_used_seconds_total[1d])) / 3600'}}
  - {title: GPU hours of the last day by person, unit: short, queries: {
      '{{team}}/{{person}} held': 'sum by (team, person) (increase(mlops_gpu_held_seconds_total[1d])) / 3600',
      '{{team}}/{{person}} used': 'sum by (team, person) (increase(mlops_gpu_used_seconds_total[1d])) / 3600'}}
