# Three PostgreSQL servers on three nodes. docs/reference/databases.md says how to run them.
apiVersion: v1
kind: ServiceAccount
metadata: {name: db}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: db}
rules:
- {apiGroups: [""], resources: [endpoints], verbs: [create, get, list, patch, update, watch]}
- {apiGroups: [""], resources: [pods], verbs: [get, list, patch, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: db}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: db}
subjects: [{kind: ServiceAccount, name: db}]
---
# It has no selector. The primary writes its address into the Endpoints, in the same step that takes the lock.
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: ClusterIP
  ports: [{port: 5432}]
---
apiVersion: v1
kind: Service
metadata: {name: db-replicas}
spec:
  selector: {app: db, role: replica}
  ports: [{port: 5432}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: db}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: db}
data:
  patroni.yaml: |
    scope: db
    kubernetes: {labels: {app: db}, use_endpoints: true}
    restapi: {listen: "0.0.0.0:8008"}
    bootstrap:
      initdb: [data-checksums, {locale: C.UTF-8}]
      dcs:
        # A commit waits until a second server has it.
        synchronous_mode: true
        synchronous_mode_strict: true
        # A former primary drops the writes that were never acknowledged, and becomes a replica.
        postgresql: {use_pg_rewind: true}
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgres
      pgpass: /tmp/pgpass
      parameters: {unix_socket_directories: /tmp}
      pg_hba:
      - local all all trust
      - host replication replicator all scram-sha-256
      - host all all all scram-sha-256
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  # After a stop of all members, any of them may be the one with the newest rows.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db, cluster-name: db}
    spec:
      serviceAccountName: db
      # PostgreSQL refuses a data folder that its group may write to, so only a new volume gets the group.
      securityContext: {runAsUser: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      volumes: [{name: settings, configMap: {name: db}}]
      containers:
      - name: patroni
        image: patroni:15
        command: [patroni, /etc/patroni/patroni.yaml]
        env:
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
        - {name: PATRONI_SUPERUSER_USERNAME, value: postgres}
        - {name: PATRONI_SUPERUSER_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: postgres}}}
        - {name: PATRONI_REPLICATION_USERNAME, value: replicator}
        - {name: PATRONI_REPLICATION_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: replicator}}}
        - {name: PATRONI_RESTAPI_USERNAME, value: patroni}
        - {name: PATRONI_RESTAPI_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: patroni}}}
        - {name: PATRONICTL_CONFIG_FILE, value: /etc/patroni/patroni.yaml}
        readinessProbe: {httpGet: {port: 8008, path: /readiness}, timeoutSeconds: 5}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /etc/patroni}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
