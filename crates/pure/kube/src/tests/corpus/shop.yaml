# As charts render it: with empty values, numbers for quantities, and a Secret that comes after its user.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop, annotations: null}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, creationTimestamp: null}
    spec:
      hostNetwork: false
      affinity: {podAffinity: null}
      tolerations: []
      containers:
        - name: web
          image: nginx
          securityContext: {seLinuxOptions: {}}
          resources: {limits: {cpu: 0.5}}
          envFrom: [{secretRef: {name: web}}]
---
apiVersion: v1
kind: Secret
metadata: {name: web, namespace: shop}
stringData: {PASSWORD: first}
