apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
data:
  password: {{ b64enc .Values.auth.password }}
  session-key: {{ randAlphaNum 16 | b64enc }}
---
{{- if .Values.volume }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  replicas: 1
  selector: {matchLabels: {app: {{ .Release.Name }}}}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
        - name: data
          {{ if .Values.volume }}persistentVolumeClaim: {claimName: {{ .Release.Name }}}{{ else }}emptyDir: {}{{ end }}
      containers:
        - name: shop
          image: {{ required "an image is needed" .Values.image }}
          command: [sleep, "86400"]
          volumeMounts: [{name: data, mountPath: /data}]
          env:
            - {name: GREETING, value: {{ quote .Values.greeting }}}
            - {name: DATABASE, value: {{ printf "postgres://db?word=%s" .Values.auth.password | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-migrate
  annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: migrate, image: "busybox:1.36.1", command: [echo, "revision {{ .Release.Revision }}"]}]
