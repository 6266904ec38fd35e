apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Pod
    metadata: {name: own}
    spec: &pod
      nodeSelector: {kubernetes.io/hostname: node2}
      volumes:
        - {name: disk, emptyDir: {}}
        - {name: memory, emptyDir: {medium: Memory}}
      initContainers:
        - &container
          name: prepare
          image: busybox
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "echo disk >>/www/disk; echo memory >>/memory/story"]
          volumeMounts: [{name: disk, mountPath: /www}, {name: memory, mountPath: /memory}]
      containers:
        - <<: *container
          name: main
          env: [{name: OWN, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
          command: [httpd, -f, -h, /www, -p, "$(OWN):8080"]
          readinessProbe: {httpGet: {port: 8080, path: /disk}, periodSeconds: 1}
  - apiVersion: v1
    kind: Pod
    metadata: {name: once}
    spec:
      <<: *pod
      restartPolicy: Never
      hostNetwork: true
      containers:
        - <<: *container
          name: main
          command: [httpd, -f, -p, "127.0.0.1:8081"]
          readinessProbe: {tcpSocket: {port: 8081}, periodSeconds: 1}
  - apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: agent}
    spec:
      selector: {matchLabels: {app: agent}}
      template:
        metadata: {labels: {app: agent}}
        spec: {<<: *pod, hostNetwork: true}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db}
    spec:
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec: *pod
      volumeClaimTemplates:
        - metadata: {name: disk}
          spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
