apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  hostname: front
  subdomain: shop
  hostAliases: [{ip: 192.0.2.9, hostnames: [old-db]}]
  securityContext: {sysctls: [{name: net.ipv4.tcp_keepalive_time, value: "77"}]}
  terminationGracePeriodSeconds: 1
  volumes: [{name: pages, emptyDir: {}}]
  initContainers:
    - &busybox
      name: fill
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "cd /pages; echo hello >>index.html; touch ready"]
      volumeMounts: [{name: pages, mountPath: /pages}]
  containers:
    - <<: *busybox
      name: server
      command: [httpd, -f, -vv, -p, "8080", -h, /pages]
      ports: [{name: http, containerPort: 8080, hostPort: 8088}]
      resources: {requests: {cpu: 10m}, limits: {cpu: 999, memory: 64Mi}}
      readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1}
      lifecycle: {postStart: {httpGet: {path: /started, port: http}}}
    - <<: *busybox
      name: client
      command: [sleep, "999"]
      livenessProbe: {exec: {command: [test, "!", -e, /sick]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1}
      lifecycle: {preStop: {httpGet: {path: /stopping, port: 8080}}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: v1
kind: Pod
metadata: {name: crash}
spec:
  volumes: [{name: runs, emptyDir: {}}]
  containers:
    - name: app
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "date +%s >>/runs/all; n=`wc -l </runs/all`; echo run $n; [ $n = 4 ] && exec sleep 999; exit 7"]
      volumeMounts: [{name: runs, mountPath: /runs}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: steps}
spec:
  template:
    spec:
      restartPolicy: Never
      shareProcessNamespace: true
      volumes: [{name: story, emptyDir: {medium: Memory}}]
      initContainers:
        - &busybox
          name: one
          image: busybox
          imagePullPolicy: Never
          workingDir: /story
          command: [sh, -c, "echo one >>all"]
          volumeMounts: [{name: story, mountPath: /story}]
        - <<: *busybox
          name: side
          restartPolicy: Always
          command: [sh, -c, "trap 'echo `cat all`; exit' TERM; echo side >>all; sleep 987 & wait"]
          startupProbe: {exec: {command: [grep, side, all]}, periodSeconds: 1, failureThreshold: 60}
          lifecycle: {preStop: {sleep: {seconds: 1}}}
        - {<<: *busybox, name: two, command: [sh, -c, "echo two >>all"]}
      containers:
        - {<<: *busybox, name: main, command: [sh, -c, "ps | grep 'sleep 98[7]' && echo main >>all"]}
        - {<<: *busybox, name: late, command: [sh, -c, "until grep main all; do sleep 0.1; done; sleep 1; echo late >>all"]}
---
apiVersion: v1
kind: Pod
metadata: {name: greedy}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes: [{name: cache, emptyDir: {sizeLimit: 1Ki}}]
  containers:
    - name: app
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "head -c 5000 /dev/zero >/cache/big; sleep 999"]
      volumeMounts: [{name: cache, mountPath: /cache}]
