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
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
