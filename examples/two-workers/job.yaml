# Gives each pod a name: two-workers-0.two-workers, …
apiVersion: v1
kind: Service
metadata: {name: two-workers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {job-name: two-workers}}
---
# The queue starts both pods together (gang scheduling).
apiVersion: batch/v1
kind: Job
metadata: {name: two-workers}
spec:
  completionMode: Indexed
  completions: 2
  parallelism: 2
  # A Job would restart one pod, and the other would wait for it in vain.
  backoffLimit: 0
  template:
    spec:
      subdomain: two-workers
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: train
          image: docker.io/pytorch/pytorch:2.13.0-cuda13.0-cudnn9-runtime
          command: [torchrun, --nnodes=2, --nproc-per-node=1, --node-rank=$(INDEX), --master-addr=two-workers-0.two-workers, /app/train.py]
          env:
            - name: INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['batch.kubernetes.io/job-completion-index']"}}
          # The queue puts pods on as few nodes as possible: ask for most of one, or for its GPUs (nvidia.com/gpu).
          resources: {requests: {cpu: 1010m, memory: 1Gi}}
          volumeMounts: [{name: app, mountPath: /app}, {name: shared, mountPath: /dev/shm}]
      volumes:
        - {name: app, configMap: {name: two-workers}}
        # The default of 64 MiB is too small for data loaders and NCCL.
        - {name: shared, emptyDir: {medium: Memory}}
