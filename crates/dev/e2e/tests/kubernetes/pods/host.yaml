apiVersion: v1
kind: Pod
metadata: {name: agent}
spec:
  restartPolicy: Never
  hostNetwork: true
  hostPID: true
  hostIPC: true
  imagePullSecrets: [{name: login}]
  volumes:
    - {name: file, hostPath: {path: FOLDER/awaited, type: File}}
    - {name: out, hostPath: {path: FOLDER/made, type: DirectoryOrCreate}}
    - {name: tools, image: {reference: busybox, pullPolicy: Never}}
  containers:
    - name: app
      image: node1:5000/app
      command: [sh, -c, "ls /tools/busybox && echo `cat /file /version; hostname` $IP >/out/seen"]
      ports: [{containerPort: 9100}]
      env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
      volumeMounts:
        - {name: file, mountPath: /file}
        - {name: out, mountPath: /out, subPath: part, mountPropagation: HostToContainer}
        - {name: tools, mountPath: /tools, subPath: bin}
