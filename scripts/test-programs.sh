# Sourced by ./test: installs the programs that the tests use, and names them in variables.

# The labs use the docker CLI on the PATH. Debian's is old, so conda-forge's goes before it.
use_newest_docker() {
    from_conda "$CARGO_TARGET_DIR/docker-cli" docker docker-cli && PATH=$CARGO_TARGET_DIR/docker-cli/bin:$PATH
}

setup_smoke() {
    # busybox-static makes the test images; nft and ip show what hosts have. pebble issues certificates, and skep sets
    # up servers through sshd. e2fsprogs makes disks that lose data in a power failure.
    setup busybox-static nftables iproute2 openssl git pebble openssh-client openssh-server e2fsprogs
    use_newest_docker || true
    say "the labs use $(docker --version)"
}

# What could not be installed, each with its reason.
missing_programs=()
# need WHAT COMMAND…: runs the command that installs it.
need() { "${@:2}" || missing_programs+=("$1"); }
need_from_conda() { need "${*:3} from conda-forge, by micromamba (https://mamba.readthedocs.io)" from_conda "$@"; }
is_debian_12() { grep -qx VERSION_CODENAME=bookworm /etc/os-release; }

# Looks for what the other tiers need and the user must provide. What this machine lacks is in missing_programs.
find_prerequisites() {
    setup_smoke
    is_debian_12 || missing_programs+=("Debian 12, for its docker CLI and Compose")
    need "micromamba (https://mamba.readthedocs.io), for the programs of conda-forge" use_newest_docker
    setup_web
    [ -n "$SKEP_WEB" ] || missing_programs+=("Node.js 20")
    setup_released
    [ -z "$SKEP_RELEASED_MISSING" ] ||
        missing_programs+=("the releases$SKEP_RELEASED_MISSING in $SKEP_RELEASED_DIR: scripts/build-released builds them")
}

# Installs the programs of all other tiers, after find_prerequisites. Those that fail are added to missing_programs.
setup_all_tiers() {
    setup_servers
    setup_docker_tools
    setup_kubernetes_tools
    [ -z "$SKEP_WEB" ] || setup chromium fonts-dejavu-core
    if ! command -v cargo-nextest >/dev/null; then
        say "installing cargo-nextest (cargo install)"
        # Unoptimised, because it only starts the tests. A later version may need a later Rust than skep does.
        as_builder env CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
            cargo install --debug --locked --root "$CARGO_TARGET_DIR/tools" cargo-nextest@0.9.143
    fi
}

setup_servers() {
    # docker-registry holds the test images; tcpdump shows what passes between hosts, and haproxy reads what the mesh
    # writes; iptables sets up a user's firewall. Builds read xz archives.
    setup docker-registry haproxy iptables tcpdump xz-utils
    # tmux shows `skep top`; prometheus scrapes the metrics; bind9 takes the records of DNS challenges.
    # python3 runs a syslog server with TLS.
    setup tmux prometheus bind9 python3
    # The database whose rows are counted.
    setup postgresql
    # A week with a Django application is a test.
    setup python3-django python3-psycopg2
    # restic judges the format of backups; setfacl and setcap make files for them.
    setup restic acl libcap2-bin
    # The manual's recipe for MariaDB's dumps is a test.
    setup mariadb-server-core mariadb-client
    # A cluster whose members are healthy only together is a test.
    setup etcd-server etcd-client
    # nginx judges which paths are guarded; oathtool makes one-time codes, and minisign signatures.
    setup nginx-light oathtool minisign
    # Hosts are set up through sudo.
    setup sudo
    # The proxy is compared with Traefik, and SeaweedFS is the S3 server of backups.
    PATH=$PATH:$CARGO_TARGET_DIR/traefik/bin:$CARGO_TARGET_DIR/seaweedfs/bin
    command -v traefik >/dev/null || need_from_conda "$CARGO_TARGET_DIR/traefik" traefik traefik=3.7.1
    command -v weed >/dev/null || need_from_conda "$CARGO_TARGET_DIR/seaweedfs" weed seaweedfs=4.18
    # Stacks follow a repository at a real forge. Gitea uses the machine's git, so it needs no further package.
    PATH=$PATH:$CARGO_TARGET_DIR/gitea/bin
    command -v gitea >/dev/null || need_from_conda "$CARGO_TARGET_DIR/gitea" gitea gitea=1.25.5 --no-deps
}

setup_docker_tools() {
    # Hosts are taken over from a real dockerd. Its CLI and Compose 1.29 are the oldest clients that are tested.
    export SKEP_E2E_DOCKERD=${SKEP_E2E_DOCKERD:-$CARGO_TARGET_DIR/dockerd}
    export SKEP_E2E_OLD_DOCKER=$SKEP_E2E_DOCKERD/usr/bin/docker SKEP_E2E_OLD_COMPOSE=/usr/bin/docker-compose
    need "Debian's docker.io" unpack_packages "$SKEP_E2E_DOCKERD" docker.io containerd runc
    if is_debian_12; then setup docker-compose; fi
    # Debian 12 has no package of buildx, and that of Debian 13 lacks --check.
    export SKEP_E2E_PLUGINS=$CARGO_TARGET_DIR/buildx/bin
    need_from_conda "$CARGO_TARGET_DIR/buildx" docker-buildx docker-buildx
    # Docker Compose judges how Compose files are read. It is not taken from the PATH: other versions read otherwise.
    export SKEP_COMPOSE_ORACLE=${SKEP_COMPOSE_ORACLE:-$CARGO_TARGET_DIR/compose/bin/docker-compose}
    [ -x "$SKEP_COMPOSE_ORACLE" ] || need_from_conda "$CARGO_TARGET_DIR/compose" docker-compose docker-compose=5.5.1
}

setup_kubernetes_tools() {
    export SKEP_KUBE_TOOLS=${SKEP_KUBE_TOOLS:-$CARGO_TARGET_DIR/kubernetes}
    local beside=${SKEP_KUBE_TOOLS%/*}
    need_from_conda "$SKEP_KUBE_TOOLS" kubectl kubernetes-client=1.34.3 kubernetes-helm=4.2.0 k9s=0.50.18 kustomize=5.8.1
    # Helm 3 patches objects where Helm 4 applies them, so both are tested.
    need_from_conda "$beside/helm3" helm kubernetes-helm=3.19.0
    # A real API server, with which patches and applies are compared.
    need_from_conda "$beside/kube-peer" kube-apiserver kubernetes-server=1.34.3 etcd=3.4.16
    if [ -n "${SKEP_E2E_KUBELET:-}" ]; then
        setup containernetworking-plugins
        scripts/kubernetes/install-node "$beside/kube-peer"
    fi
    # The example of a replicated PostgreSQL is a test.
    export SKEP_E2E_PATRONI=${SKEP_E2E_PATRONI:-$CARGO_TARGET_DIR/patroni}
    need "Debian 12's patroni" unpack_packages "$SKEP_E2E_PATRONI" \
        patroni python3-{cdiff,click,dateutil,pkg-resources,prettytable,psutil,six,urllib3,wcwidth,yaml}
}
