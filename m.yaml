kind: Deployment
apiVersion: apps/v1
metadata: {name: a}
spec: {selector: app=x}
