# The certificate for the names below `ingress.domain`. Each master reports its expiry once an hour.
groups:
  - name: ingress-certificate
    rules:
      - alert: IngressCertificateExpiration
        expr: max(mlops_infra_ingress_certificate_expiry_timestamp_seconds) - time() < 30 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the wildcard certificate of the ingress controller expires in {{ $value | humanizeDuration }}"
          description: "After that clients refuse all HTTPS names below `ingress.domain`."
          runbook: "With `ingress.tls`, replace its files. Then `mlops-infra ingress apply`."
      - alert: IngressCertificateExpiration
        expr: max(mlops_infra_ingress_certificate_expiry_timestamp_seconds) - time() < 7 * 24 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "the wildcard certificate of the ingress controller expires in {{ $value | humanizeDuration }}"
          description: "After that clients refuse all HTTPS names below `ingress.domain`."
          runbook: "With `ingress.tls`, replace its files. Then `mlops-infra ingress apply`."
