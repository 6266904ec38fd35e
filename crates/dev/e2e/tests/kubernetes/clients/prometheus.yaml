# The program and its libraries come from the host, which saves the import of an image.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, namespace: default, name: prometheus}]
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus}
spec:
  nodeName: node2
  serviceAccountName: prometheus
  volumes:
  - {name: usr, hostPath: {path: /usr}}
  - {name: config, configMap: {name: prometheus}}
  containers:
  - name: main
    image: busybox
    imagePullPolicy: Never
    ports: [{containerPort: 9090}]
    volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}, {name: config, mountPath: /config}]
    command: [/bin/sh, -c, '/bin/ln -s /usr/lib* /; exec /usr/bin/prometheus --config.file /config/prometheus.yml']
