# Starts a real Kubernetes of one node on a lab's host, and writes `kubeconfig`. It has Kubernetes' default rate limits.
# The script needs a mount namespace of its own, and these variables:
#   IMAGE        an image in the host's engine, for the pods and their pause containers
#   CGROUP       the host's cgroup, so that the lab removes everything
#   COMPLETE     if set, the node also has kube-proxy, CoreDNS, host ports, and one volume of a default storage class
start() { setsid "$@" </dev/null >"$1.log" 2>&1 & }
await() {
    deadline=$(($(date +%s) + 180))
    until "$@" >await.log 2>&1; do
        [ "$(date +%s)" -lt $deadline ] || { tail ./*.log >&2; exit 1; }
        sleep 1
    done
}
address=$(ip -o -4 address show eth0 | awk -F '[ /]+' '{ print $4 }')
plugins=/opt/cni/bin
[ -x $plugins/bridge ] || plugins=/usr/lib/cni
docker save -o image.tar "$IMAGE"

# The kubelet writes to fixed paths and sets sysctls of the whole machine. It gets private stand-ins for both.
mkdir lib log cni
mount --bind lib /var/lib
mount --bind log /var/log
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p .)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
for hierarchy in $(findmnt -rnt cgroup,cgroup2 -o TARGET); do mkdir -p "$hierarchy$CGROUP"; done

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens
openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
openssl req -x509 -key accounts.key -subj /O=system:masters/CN=apiserver -out to-kubelet.crt
cat >kubeconfig <<END
clusters: [{name: peer, cluster: {server: "https://$address:6443", certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: peer, context: {cluster: peer, user: admin}}]
current-context: peer
END
host_ports=', {"type": "portmap", "capabilities": {"portMappings": true}}'
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
              "ipam": {"type": "host-local", "subnet": "10.244.0.0/16"}}${COMPLETE:+$host_ports}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$IMAGE"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$plugins", conf_dir = "$PWD/cni" }
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupRoot: $CGROUP
authentication: {x509: {clientCAFile: $PWD/to-kubelet.crt}}
clusterDomain: cluster.local
clusterDNS: [$address]
protectKernelDefaults: true
failSwapOn: false
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/plugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
END

start containerd --config containerd.toml
start etcd --data-dir etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --advertise-address "$address" \
    --token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/16 \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP \
    --kubelet-client-certificate to-kubelet.crt --kubelet-client-key accounts.key
await ctr -n k8s.io images import image.tar
await kubectl get --raw /readyz
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --root-ca-file apiserver.crt \
    --service-account-private-key-file accounts.key --flex-volume-plugin-dir /var/lib/plugins
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false
# A kubelet that is killed comes back, as under systemd.
kubelet="kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip $address >>kubelet.log 2>&1"
start sh -c "while :; do $kubelet & echo \$! >/run/kubelet.pid; wait; sleep 1; done"
await kubectl wait --for condition=Ready "node/$(hostname)"
await kubectl get serviceaccount/default configmap/kube-root-ca.crt
[ -n "$COMPLETE" ] || exit 0

# By default kube-proxy resizes the machine's table of connections.
start kube-proxy --kubeconfig kubeconfig --cluster-cidr 10.244.0.0/16 --oom-score-adj 0 --conntrack-max-per-core 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
iptables -P FORWARD ACCEPT
cat >Corefile <<END
. {
    bind $address
    kubernetes cluster.local in-addr.arpa {
        kubeconfig kubeconfig peer
        pods insecure
    }
}
END
start coredns
mkdir volume
kubectl create -f - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: spare}
spec:
  storageClassName: standard
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  local: {path: $PWD/volume}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
await iptables -t nat -S KUBE-NODEPORTS
await busybox nslookup -type=a kubernetes.default.svc.cluster.local "$address"
