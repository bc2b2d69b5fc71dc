apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: wine}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: wine}
  minReplicas: 2
  maxReplicas: 4
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]
  # Loading the model is no load.
  behavior: {scaleUp: {stabilizationWindowSeconds: 60}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: wine}
spec: {maxUnavailable: 1, selector: {matchLabels: {app.kubernetes.io/name: wine}}}
