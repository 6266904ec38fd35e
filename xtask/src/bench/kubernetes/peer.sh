# Starts a real Kubernetes of one node on a lab's host, and writes `kubeconfig`. It has Kubernetes' default rate limits,
# and neither kube-proxy nor a DNS server. The script needs a mount namespace of its own, $IMAGE in the host's engine,
# and the host's cgroup in $CGROUP, so that the lab removes everything.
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
cat >kubeconfig <<END
clusters: [{name: peer, cluster: {server: "https://localhost:6443", certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: peer, context: {cluster: peer, user: admin}}]
current-context: peer
END
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "bridge", "isGateway": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/16"}}]}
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
    --service-account-signing-key-file accounts.key
await ctr -n k8s.io images import image.tar
await kubectl get --raw /readyz
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --root-ca-file apiserver.crt \
    --service-account-private-key-file accounts.key --flex-volume-plugin-dir /var/lib/plugins
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip "$address"
await kubectl wait --for condition=Ready "node/$(hostname)"
await kubectl get serviceaccount/default configmap/kube-root-ca.crt
