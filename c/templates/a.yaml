apiVersion: v1
kind: ConfigMap
metadata: {name: cm}
data:
  conf: {{ printf "password=%s\nlevel=info" .Values.pw | quote }}
  url: "postgres://u:{{ .Values.pw | urlquery }}@db"
  json: {{ dict "pw" .Values.pw | toJson | quote }}
  limits: {{ .Values.limits | toJson | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: d}
spec:
  template:
    spec:
      containers: [{name: postgresql, image: x}]
