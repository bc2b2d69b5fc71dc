# As a canary, it gets a tenth of the requests of the other Ingress for this host.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: $NAME
  annotations:
    nginx.ingress.kubernetes.io/canary: "$CANARY"
    nginx.ingress.kubernetes.io/canary-weight: "10"
    # Then the next pod is tried: that of a dead node stays in the Service for most of a minute.
    nginx.ingress.kubernetes.io/proxy-connect-timeout: "1"
spec:
  ingressClassName: nginx
  tls: [{hosts: [$HOST]}]
  rules:
    - host: $HOST
      http:
        paths: [{path: /v2, pathType: Prefix, backend: {service: {name: $NAME, port: {name: http}}}}]
