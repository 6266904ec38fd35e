apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {A: a, colour: red, old: x}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: app, labels: {tier: one}}
spec:
  nodeName: LAST_NODE
  terminationGracePeriodSeconds: 0
  securityContext: {runAsUser: 1000, runAsGroup: 3000, fsGroup: 2000, runAsNonRoot: true}
  volumes:
    - {name: settings, configMap: {name: settings}}
    - {name: password, secret: {secretName: db, optional: true, defaultMode: 0400}}
    - {name: about, downwardAPI: {items: [{path: pod/labels, fieldRef: {fieldPath: metadata.labels}}]}}
    - {name: data, persistentVolumeClaim: {claimName: data}}
    - {name: small, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  containers:
    - name: app
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, 'echo "$0"; until rm /small/end 2>/dev/null; do sleep 0.2; done']
      args: ["$(A) $$(A) $(NONE) {{.X}}", "$(PASSWORD)"]
      securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      envFrom: [{configMapRef: {name: settings}}]
      env:
        - {name: TEXT, value: "$(A) $$(A) $(NONE) {{.X}}"}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
        - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      volumeMounts:
        - {name: settings, mountPath: /settings}
        - {name: settings, mountPath: /etc/colour, subPath: colour}
        - {name: password, mountPath: /settings/db}
        - {name: about, mountPath: /about}
        - {name: data, mountPath: /data}
        - {name: data, mountPath: /logs, subPathExpr: logs/$(NODE)}
        - {name: small, mountPath: /small}
---
apiVersion: v1
kind: Pod
metadata: {name: root}
spec:
  securityContext: {runAsNonRoot: true}
  containers: [{name: app, image: busybox, imagePullPolicy: Never, command: [sleep, "999"]}]
---
apiVersion: v1
kind: Pod
metadata: {name: link}
spec:
  restartPolicy: Never
  volumes: [{name: work, emptyDir: {}}]
  initContainers:
    - {name: link, image: busybox, imagePullPolicy: Never, command: [ln, -s, .., /work/up], volumeMounts: [{name: work, mountPath: /work}]}
  containers:
    - {name: app, image: busybox, imagePullPolicy: Never, command: ["true"], volumeMounts: [{name: work, mountPath: /work, subPath: up}]}
---
apiVersion: v1
kind: Pod
metadata: {name: slow}
spec:
  nodeName: LAST_NODE
  terminationGracePeriodSeconds: 0
  volumes: [{name: work, emptyDir: {}}]
  initContainers:
    - &busybox
      name: init
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "echo init | tee -a /work/story; until [ -e /work/go ]; do sleep 0.2; done"]
      volumeMounts: [{name: work, mountPath: /work}]
  containers:
    - {<<: *busybox, name: main, command: [sh, -c, "echo main >>/work/story; exec sleep 999"]}
