# Sourced by scripts/gallery/life: makes the root file system of each image from packages, once.
# shellcheck disable=SC2016,SC2154

ROOTS=${GALLERY_ROOTS:-$CARGO_TARGET_DIR/gallery}

in_root() { chroot "$root" env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive sh -ec "$1"; }

debian() {
    unshare --mount --propagation private bash -ec 'mount --rbind /dev "$0/dev"; mount -t proc proc "$0/proc"
        DEBIAN_FRONTEND=noninteractive chroot "$0" apt-get install -qy --no-install-recommends "$@"' "$root" "$@"
}

conda() { micromamba create -qy --always-copy --relocate-prefix /opt/conda -p "$root/opt/conda" -c conda-forge "$@"; }

pypi() {
    conda python=3.12 pip
    "$root/opt/conda/bin/python" -m pip install --quiet --no-compile "$@"
    sed -i '1s|^#!.*python.*|#!/opt/conda/bin/python|' "$root"/opt/conda/bin/{buildbot,register_new}* 2>/dev/null || true
}

user() { in_root "groupadd -g $2 $1; useradd -u $2 -g $2 -d $3 $1; install -d -o $1 -g $1 $3"; }

make_base() {
    setup mmdebstrap debian-archive-keyring
    mmdebstrap --quiet --variant=minbase --include=ca-certificates,curl,wget,gosu \
        --dpkgopt='path-exclude=/usr/share/'{doc,man,locale}'/*' --skip=cleanup/apt/lists trixie "$root"
    printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
    chmod +x "$root/usr/sbin/policy-rc.d"
    # A mirror of the packages may have a private authority.
    cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs"
    cp /etc/hosts "$root/etc"
}

# The official images sort text as en_US does, and run under any user id.
around_postgres() {
    user postgres 999 /var/lib/postgresql
    mkdir -p "$root/etc/postgresql-common"
    echo 'create_main_cluster = false' >"$root/etc/postgresql-common/createcluster.conf"
    echo 'en_US.UTF-8 UTF-8' >"$root/etc/locale.gen"
    debian locales libnss-wrapper xz-utils zstd "$@"
}
make_postgres17() { around_postgres postgresql-17; }
make_postgis17() { around_postgres postgresql-17 postgresql-17-postgis-3{,-scripts}; }
make_pgvector17() { around_postgres postgresql-17 postgresql-17-pgvector; }
make_postgres18() { around_postgres; conda postgresql=18; }
make_postgis18() { around_postgres; conda postgresql=18 postgis=3.6; }
make_pgvector18() { around_postgres; conda postgresql=18 pgvector; }

around_mysql() {
    user mysql 999 /var/lib/mysql
    debian tzdata bzip2 xz-utils zstd "$@"
}
make_mariadb() { around_mysql mariadb-server mariadb-backup pwgen; rm -r "$root"/var/lib/mysql/*; }
make_mysql() { around_mysql; conda mysql-{server,client}=8.4; }
make_mysql9() { around_mysql; conda mysql-{server,client}=9.6; }

make_redis() { user redis 999 /data && debian redis-server; }
make_nginx() { debian nginx; }
make_wordpress() { debian wordpress wordpress-theme-twentytwentyfive apache2 libapache2-mod-php php-xml; }
make_gitea() { user git 1000 /var/lib/gitea && debian git && conda --no-deps gitea; }
make_rabbitmq() { user rabbitmq 999 /var/lib/rabbitmq && debian rabbitmq-server; }
make_synapse() { user synapse 991 /data && pypi matrix-synapse; }
make_buildbot() { pypi buildbot buildbot-worker buildbot-www; }
make_meilisearch() { conda meilisearch; }
make_mongo() {
    user mongodb 999 /data/db
    debian numactl
    conda mongodb=8.0 mongo-tools nodejs=22
    "$root/opt/conda/bin/node" "$root/opt/conda/bin/npm" install --global --silent --omit optional --prefix "$root/opt/conda" mongosh
}

# root_of NAME: makes $ROOTS/NAME.tar, unless the same recipe has made it.
root_of() {
    local root=$ROOTS/$1 recipe
    recipe=$(declare -f "make_$1")
    [[ $recipe != *around_* ]] || recipe+=$(declare -f "$(grep -o 'around_[a-z]*' <<<"$recipe")")
    [ ! -e "$root.tar" ] || [ "$(cat "$root.recipe" 2>/dev/null)" != "$recipe" ] || return 0
    [ "$1" = base ] || root_of base
    say "making the image $1 from packages"
    rm -rf --one-file-system "$root"
    mkdir -p "$root"
    [ "$1" = base ] || tar -C "$root" -xf "$ROOTS/base.tar"
    # In a subshell of its own, so that the first failure ends it.
    (set -e; "make_$1") >"$root.log" 2>&1 &
    wait $! || die "cannot make the image $1:"$'\n'"$(tail -n 20 "$root.log")"
    local unneeded=(--exclude='./var/cache/apt/*' --exclude='./dev/*' --exclude='./opt/conda/'{include,share/doc,'lib/*.a'})
    [ "$1" = base ] || unneeded+=(--exclude='./var/lib/apt/lists/*')
    tar -C "$root" "${unneeded[@]}" -cf "$root.new" .
    mv "$root.new" "$root.tar"
    echo "$recipe" >"$root.recipe"
    rm -rf --one-file-system "$root"
}
