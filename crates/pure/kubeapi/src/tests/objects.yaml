# The inputs of verdicts.gz. After a change, record it again with scripts/kubernetes/verdicts.py.
apiVersion: v1
kind: Pod
metadata:
  name: full
  labels: {app: shop}
  annotations: {note: text}
  finalizers: [example.com/hold]
  ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: "1", controller: true}]
spec:
  serviceAccountName: shop
  hostname: one
  subdomain: all
  restartPolicy: Never
  activeDeadlineSeconds: 60
  terminationGracePeriodSeconds: 5
  priorityClassName: high
  os: {name: linux}
  dnsPolicy: None
  dnsConfig: {nameservers: [192.0.2.1], searches: [example.com], options: [{name: ndots, value: "2"}]}
  hostAliases: [{ip: 192.0.2.2, hostnames: [db]}]
  imagePullSecrets: [{name: login}]
  nodeSelector: {disk: ssd}
  securityContext:
    runAsUser: 1
    fsGroup: 1
    fsGroupChangePolicy: Always
    supplementalGroups: [5]
    supplementalGroupsPolicy: Merge
    sysctls: [{name: net.core.somaxconn, value: "9"}]
    seccompProfile: {type: Localhost, localhostProfile: own.json}
  tolerations: [{key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 5}, {operator: Exists, value: ""}]
  topologySpreadConstraints:
    - {maxSkew: 1, minDomains: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor,
       labelSelector: {matchLabels: {app: shop}}}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: zone, operator: In, values: [a]}, {key: cores, operator: Gt, values: ["1"]}]
            matchFields: [{key: metadata.name, operator: In, values: [node1]}]
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, preference: {matchExpressions: [{key: fast, operator: Exists}]}}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: zone, namespaces: [a], labelSelector: {matchExpressions: [{key: a, operator: In, values: [b]}]}}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone}}]
  initContainers: [{name: side, image: "busybox:1", restartPolicy: Always, startupProbe: {grpc: {port: 1}}}]
  containers:
    - name: main
      image: busybox
      imagePullPolicy: Never
      terminationMessagePolicy: File
      ports: [{name: http, containerPort: 80, protocol: TCP}, {containerPort: 81, hostPort: 81}]
      resources: {limits: {cpu: 1.5, memory: 1.5Gi}, requests: {cpu: "0.0001"}}
      env:
        - {name: A, value: a}
        - {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
        - {name: C, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
        - {name: D, valueFrom: {secretKeyRef: {name: a, key: b}}}
      envFrom: [{prefix: A_, configMapRef: {name: a}}]
      volumeMounts: [{name: scratch, mountPath: /a, subPath: a, subPathExpr: "", mountPropagation: None}]
      livenessProbe:
        httpGet: {port: http, scheme: HTTP, httpHeaders: [{name: A, value: b}]}
        successThreshold: 1
        terminationGracePeriodSeconds: 1
      readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
      lifecycle: {postStart: {exec: {command: [id]}}, preStop: {sleep: {seconds: 1}}}
      securityContext:
        {privileged: false, allowPrivilegeEscalation: false, procMount: Default, appArmorProfile: {type: RuntimeDefault}}
  volumes:
    - {name: scratch, emptyDir: {sizeLimit: 1000}}
    - {name: a, configMap: {name: a, defaultMode: 256, items: [{key: a, path: a, mode: 256}]}}
    - {name: b, secret: {secretName: a}}
    - {name: c, hostPath: {path: /a, type: Directory}}
    - {name: d, nfs: {server: a, path: /a}}
    - {name: e, persistentVolumeClaim: {claimName: a}}
    - name: f
      downwardAPI:
        items:
          - {path: a, fieldRef: {fieldPath: metadata.labels}}
          - {path: b, resourceFieldRef: {containerName: main, resource: limits.memory}}
    - name: g
      projected:
        sources:
          - secret: {name: a, items: [{key: a, path: a}]}
          - serviceAccountToken: {path: token, expirationSeconds: 600}
---
apiVersion: v1
kind: Pod
metadata: {name: one}
spec:
  serviceAccountName: a
  hostNetwork: true
  containers: [{name: a, image: a, ports: [{containerPort: 80, hostPort: 80}, {containerPort: 81}]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: one}
spec:
  replicas: 1
  minReadySeconds: 1
  progressDeadlineSeconds: 9
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: one}
spec:
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: one}
spec:
  serviceName: a
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  volumeClaimTemplates:
    - {metadata: {name: a}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: one}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: one}
spec:
  selector: {app: a}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: one}
spec:
  completions: 3
  parallelism: 1
  backoffLimit: 1
  completionMode: NonIndexed
  podReplacementPolicy: Failed
  activeDeadlineSeconds: 9
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: one}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 9
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: one}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}
  maxReplicas: 3
  minReplicas: 1
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
  behavior:
    scaleDown: {stabilizationWindowSeconds: 9, selectPolicy: Min, policies: [{type: Pods, value: 1, periodSeconds: 9}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: one}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: a}}
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: v1
kind: Service
metadata: {name: one}
spec:
  type: LoadBalancer
  selector: {app: a}
  externalTrafficPolicy: Cluster
  loadBalancerSourceRanges: [192.0.2.0/24]
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 9}}
  ports: [{name: a, port: 80, targetPort: http, appProtocol: http}, {name: b, port: 81, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec:
  clusterIP: None
  ipFamilyPolicy: SingleStack
  ipFamilies: [IPv4]
---
apiVersion: v1
kind: Service
metadata: {name: outer}
spec:
  externalIPs: [192.0.2.1]
  ports: [{port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec:
  type: ExternalName
  externalName: example.com
---
apiVersion: v1
kind: Endpoints
metadata: {name: one}
subsets: [{addresses: [{ip: 192.0.2.1, hostname: a}], ports: [{name: a, port: 80, protocol: TCP}]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: one}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], hostname: a}]
ports: [{name: a, protocol: TCP}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: one}
spec:
  ingressClassName: a
  defaultBackend: {service: {name: a, port: {name: http}}}
  tls: [{hosts: [example.com], secretName: a}]
  rules:
    - host: example.com
      http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: a, port: {number: 80}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: one}
spec:
  controller: example.com/proxy
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: one}
spec:
  podSelector: {matchLabels: {app: a}}
  policyTypes: [Ingress]
  ingress: [{from: [{namespaceSelector: {}}], ports: [{port: 80, endPort: 90}]}]
  egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.0/28]}}]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: one}
immutable: true
data: {a: b}
binaryData: {b: YQ==}
---
apiVersion: v1
kind: Secret
metadata: {name: one}
type: kubernetes.io/basic-auth
stringData: {username: a}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
type: kubernetes.io/dockerconfigjson
data: {.dockerconfigjson: e30=}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: one}
spec:
  accessModes: [ReadWriteOnce]
  volumeMode: Filesystem
  selector: {matchLabels: {a: b}}
  resources: {requests: {storage: 1000}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: one}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1000}
  storageClassName: a
  local: {path: /a}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: one}
provisioner: example.com/disk
reclaimPolicy: Retain
parameters: {a: b}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: one}
value: 1
preemptionPolicy: Never
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: one}
spec:
  leaseDurationSeconds: 9
  leaseTransitions: 1
  renewTime: "2025-01-31T12:00:00.000001+01:00"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: one}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: one}
roleRef: {kind: ClusterRole, name: a}
subjects: [{kind: ServiceAccount, apiGroup: "", name: a, namespace: a}, {kind: User, name: a}]
---
apiVersion: v1
kind: Namespace
metadata: {name: one}
