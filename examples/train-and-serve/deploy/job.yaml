# One step of the pipeline. The namespace's queue starts it when a node has room.
apiVersion: batch/v1
kind: Job
metadata: {generateName: wine-$STEP-}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  # A pod that is lost with its node is started again.
  podFailurePolicy:
    rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: step
          image: $IMAGE
          command: $COMMAND
          envFrom: [{secretRef: {name: wine-mlflow}}]
          resources: {requests: {cpu: 500m, memory: 512Mi}, limits: $CARD}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false}
          volumeMounts: [{name: tmp, mountPath: /tmp}, {name: shared, mountPath: /dev/shm}]
      volumes:
        - {name: tmp, emptyDir: {}}
        # The default of 64 MiB is too small for a DataLoader's batches. What is used counts as the pod's memory.
        - {name: shared, emptyDir: {medium: Memory}}
