# Metrics about events of the cluster: how often each was reported, by its type, reason and object.
kind: CustomResourceStateMetrics
spec:
  resources:
    - groupVersionKind: {group: events.k8s.io, version: v1, kind: Event}
      resourcePlural: events
      metricNamePrefix: kube_customresource_event
      labelsFromPath:
        namespace: [metadata, namespace]
        event: [metadata, name]
        type: [type]
        reason: [reason]
        kind: [regarding, kind]
      metrics:
        - name: count
          help: How often the event was reported.
          each:
            type: Gauge
            gauge: {path: [deprecatedCount], nilIsZero: true}
