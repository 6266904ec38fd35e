apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      readinessGates: [{conditionType: example.com/warm}]
      resources: {limits: {memory: 64Mi}}
      terminationGracePeriodSeconds: 1
      containers:
        - {name: main, image: busybox, imagePullPolicy: IfNotPresent, command: [httpd, -f, -p, "8080"]}
