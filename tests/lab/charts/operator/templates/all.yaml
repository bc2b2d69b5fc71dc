{{- $host := printf "%s.%s.svc" .Release.Name .Release.Namespace }}
{{- $certificate := genSelfSignedCert $host nil (list $host) 365 }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cacti.example.test
spec:
  group: example.test
  scope: Cluster
  names: {kind: Cactus, plural: cacti}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
stringData:
  tls.pem: {{ printf "%s%s" $certificate.Key $certificate.Cert | quote }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {app: {{ .Release.Name }}}
  ports: [{port: 443, targetPort: 8443}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {matchLabels: {app: {{ .Release.Name }}}}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}}
      annotations: {certificate: {{ sha256sum $certificate.Cert | quote }}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: tls, secret: {secretName: {{ .Release.Name }}}}]
      containers:
        - name: webhook
          image: python:3.13-slim
          volumeMounts: [{name: tls, mountPath: /tls}]
          readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 1}
          resources: {requests: {cpu: 0.01}}
          command:
            - python3
            - -c
            - |
              import http.server, json, ssl
              class Review(http.server.BaseHTTPRequestHandler):
                  def do_POST(self):
                      review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                      asked = review.pop("request")
                      review["response"] = {"uid": asked["uid"], "allowed": "spines" in asked["object"]["spec"]}
                      self.send_response(200)
                      self.send_header("Content-Length", str(len(body := json.dumps(review).encode())))
                      self.end_headers()
                      self.wfile.write(body)
              server, tls = http.server.ThreadingHTTPServer(("", 8443), Review), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
              tls.load_cert_chain("/tls/tls.pem")
              server.socket = tls.wrap_socket(server.socket, server_side=True)
              server.serve_forever()
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ .Release.Name }}
webhooks:
  - name: cacti.example.test
    admissionReviewVersions: [v1]
    sideEffects: None
    rules: [{apiGroups: [example.test], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [cacti]}]
    clientConfig:
      caBundle: {{ b64enc $certificate.Cert }}
      service: {name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
