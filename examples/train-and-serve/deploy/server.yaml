# The pods of one version of the model, as `wine` or as `wine-canary`.
apiVersion: apps/v1
kind: Deployment
metadata: {name: $NAME}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: $NAME}}
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: $NAME}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: $NAME}}
          matchLabelKeys: [pod-template-hash]
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      containers:
        - name: server
          image: $IMAGE
          command: [python, serve.py]
          # A version, not the alias: a restarted pod must not change its model.
          env: [{name: MODEL_VERSION, value: "$VERSION"}]
          envFrom: [{secretRef: {name: wine-mlflow}}]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /v2/models/wine/ready, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          # It serves until the ingress controller has dropped it.
          lifecycle: {preStop: {exec: {command: [sleep, "8"]}}}
          resources: {requests: {cpu: 250m, memory: 300Mi}, limits: {memory: 1Gi}}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: $NAME}
spec:
  selector: {app.kubernetes.io/name: $NAME}
  ports: [{name: http, port: 80, targetPort: http}]
