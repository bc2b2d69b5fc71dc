# What kubeadm would hide on 127.0.0.1: only where `security.expose_metrics` shows it.
groups:
  - name: control-plane-exposed
    rules:
      - alert: KubeSchedulerDown
        expr: absent(up{job="kube-scheduler"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "no kube-scheduler responds"
          description: "New pods are not scheduled."
          runbook: "`mlops-infra doctor`; /etc/kubernetes/manifests/kube-scheduler.yaml on the masters."
      - alert: KubeControllerManagerDown
        expr: absent(up{job="kube-controller-manager"} == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "no kube-controller-manager responds"
          description: "Deployments, endpoints and nodes are not updated."
          runbook: "`mlops-infra doctor`; /etc/kubernetes/manifests/kube-controller-manager.yaml on the masters."
