# A language model behind an OpenAI-compatible API, by llama.cpp, at https://chat.DOMAIN/v1. As an operator:
#
# 1. Convert HuggingFaceTB/SmolLM2-135M-Instruct with llama.cpp's convert_hf_to_gguf.py, and upload the result:
#      aws s3 cp model.gguf s3://datasets/chat/model.gguf
# 2. Choose the key of the API, and give the pod the keys of the bucket:
#      export LLAMA_API_KEY=$(openssl rand -hex 16)
#      env | grep -E '^(AWS_(ACCESS|SECRET)|LLAMA_API_KEY)' | kubectl create secret generic chat --from-env-file=/dev/stdin
# 3. Put your domain into the Ingress:  kubectl apply -f chat.yaml
apiVersion: apps/v1
kind: Deployment
metadata: {name: chat}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: chat}}
  template:
    metadata: {labels: {app.kubernetes.io/name: chat}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsUser: 65532, runAsNonRoot: true}
      initContainers:
        - name: download
          image: docker.io/rclone/rclone:1.73.3
          args: [copy, --s3-provider=Other, --s3-env-auth, "--s3-endpoint=http://s3.mlops-ml:8333", ":s3:datasets/chat", /model]
          envFrom: [{secretRef: {name: chat}}]
          volumeMounts: [{name: model, mountPath: /model}]
      containers:
        - name: server
          image: ghcr.io/ggml-org/llama.cpp:server-b9222
          args: [--model, /model/model.gguf, --alias, smollm2, --host, 0.0.0.0, --port, "8080", --ctx-size, "2048", --threads, "1"]
          env: [{name: LLAMA_API_KEY, valueFrom: {secretKeyRef: {name: chat, key: LLAMA_API_KEY}}}]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 2}
          resources: {requests: {cpu: 500m, memory: 1Gi}}
          volumeMounts: [{name: model, mountPath: /model}]
      volumes: [{name: model, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: chat}
spec: {selector: {app.kubernetes.io/name: chat}, ports: [{name: http, port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: chat
  annotations:
    # Each token goes out at once, and a long prompt may take minutes until the first.
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
spec:
  ingressClassName: nginx
  tls: [{hosts: [chat.ml.example.test]}]
  rules:
    - host: chat.ml.example.test
      http: {paths: [{path: /v1, pathType: Prefix, backend: {service: {name: chat, port: {name: http}}}}]}
