# Each server listens only on its pod's address, and answers with its host's name or its client's address.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: main
          image: busybox
          imagePullPolicy: IfNotPresent
          env:
            - {name: OWN, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          ports: [{containerPort: 80, hostPort: 8080}]
          command:
            - sh
            - -c
            - |
              mkdir -p /www/cgi-bin; cd /www; echo $NODE >index.html
              printf '#!/bin/sh\necho; echo "<$REMOTE_ADDR>"' >cgi-bin/client; chmod +x cgi-bin/client
              exec httpd -f -p $OWN:80
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: sticky}
spec:
  selector: {app: web}
  ports: [{port: 80}]
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 2}}
---
apiVersion: v1
kind: Service
metadata: {name: home}
spec:
  type: LoadBalancer
  selector: {app: home}
  ports: [{port: 8123, nodePort: 30123}]
---
apiVersion: v1
kind: Pod
metadata: {name: home, labels: {app: home}}
spec:
  nodeName: node2
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  containers:
    - name: main
      image: busybox
      imagePullPolicy: IfNotPresent
      env: [{name: OWN, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
      command: [sh, -c, "mkdir /www; cd /www; echo at-home >index.html; exec httpd -f -p $OWN:8123"]
      ports: [{containerPort: 8123}]
