apiVersion: v1
kind: Pod
metadata: {name: words}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, seLinuxOptions: {level: s0}}
  volumes: [{name: work, emptyDir: {}}]
  containers:
  - name: file
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, 'printf written >/work/result; echo unused; exit 1']
    volumeMounts: [{name: work, mountPath: /work}]
    terminationMessagePath: /work/result
    terminationMessagePolicy: FallbackToLogsOnError
  - name: log
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, 'printf logged; exit 1']
    terminationMessagePolicy: FallbackToLogsOnError
  - name: well
    image: busybox
    imagePullPolicy: Never
    command: [echo, unused]
    terminationMessagePolicy: FallbackToLogsOnError
---
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  subdomain: shop
  setHostnameAsFQDN: true
  terminationGracePeriodSeconds: 1
  volumes: [{name: about, downwardAPI: {items: [{path: notes, fieldRef: {fieldPath: metadata.annotations}}]}}]
  containers:
  - name: app
    image: busybox
    imagePullPolicy: Never
    # The server redirects /login to /login/.
    command: [sh, -c, 'mkdir /tmp/login; touch /tmp/login/index.html; httpd -f -p 8000 -h /tmp']
    readinessProbe: {httpGet: {port: 8000, path: /login}, periodSeconds: 1, timeoutSeconds: 9, failureThreshold: 1}
    volumeMounts: [{name: about, mountPath: /about}]
