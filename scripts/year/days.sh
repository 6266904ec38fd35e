# Sourced by scripts/year/in-lab and scripts/vm/check-year: the days of a shop on one small server, in fast motion.
# shellcheck shell=bash disable=SC2016,SC2154
#
# Each day has a built deploy and a backup. Some releases do not build, and some do not start. There is a preview each
# week and a reboot each month. A customer orders all the time, and nobody cleans up.
#
# The caller defines `skep`, `docker`, `on_host SCRIPT`, `reboot_host` and `curl_host ARGUMENT…`, and sets `work` to a
# folder, `year` to this folder, and `data_root`.

# The last quarter may use this many percent more than the one before it.
LEVEL_PERCENT=10
# Time for which the shop may be away after a reboot, in seconds.
LONGEST_ABSENCE=${LONGEST_ABSENCE:-120}

fail() { echo "FAULT on day ${day:-0}: $*" >&2; exit 1; }
quietly() { "$@" >"$work/last" 2>&1 </dev/null || { tail -n 20 "$work/last" >&2; fail "\`$*\` has failed"; }; }
sql() { skep exec -T db psql -U postgres -qAtc "$1" </dev/null; }
is_open() { [ "$(skep stack ls --format '{{.Name}} {{.State}}' | grep '^shop ')" = 'shop running' ] && sql SELECT; }

# Prints the number and the status of each order.
customer() {
    local order
    for ((order = 1; ; order++)); do
        [ ! -e "$work/closed" ] || return 0
        echo "$order $(curl_host -s -m 60 -o /dev/null -w '%{http_code}' -d '' "http://shop.test/?$order")"
        sleep "${ORDER_PAUSE:-0.5}"
    done
}

# release EXIT_CODE BUILD_STATUS SERVER_STATUS
release() {
    local status=0
    echo "DAY=$day BUILD_STATUS=$2 SERVER_STATUS=$3" >release
    skep deploy --monitor 1s >"$work/last" 2>&1 </dev/null || status=$?
    [ $status = "$1" ] || { tail -n 20 "$work/last" >&2; fail "the deploy has exited with $status in place of $1"; }
}

open_shop() {
    cp -r "$year/shop" "$work"
    cd "$work/shop" || exit
    cp /bin/busybox .
    echo DB_PASSWORD=the-password-of-production >.env
    docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' - packages/postgres17 <"$ROOTS/postgres17.tar"
    docker build --quiet --tag postgres:17 --file "$year/../gallery/images/postgres17/Dockerfile" "$year/../gallery/images"
    day=0 release 0 0 0
    sql 'CREATE TABLE orders (id int PRIMARY KEY)'
    quietly skep preview enable --domain preview.test --from-backup
    quietly skep env set --preview all DB_PASSWORD=the-password-of-previews
}

live_day() {
    case $((day % 20)) in
        5) release 1 1 0 ;;
        15) release 3 0 1 ;;
        *) release 0 0 0 ;;
    esac
    quietly skep backup now
    if ((day % 7 == 1)); then
        echo "DAY=preview-$day BUILD_STATUS=0 SERVER_STATUS=0" >release
        quietly skep deploy --monitor 1s --preview "day-$day"
    elif ((day % 7 == 3)); then
        quietly skep down --yes --preview "day-$((day - 2))"
    fi
    ((day % 30 != 28)) || reboot
}

reboot() {
    local end
    echo rebooting >>"$work/orders"
    reboot_host
    end=$((SECONDS + LONGEST_ABSENCE))
    until is_open >/dev/null 2>&1 && tail -n 1 "$work/orders" | grep -q ' 201$'; do
        [ $SECONDS -lt $end ] || fail "the shop is not back after the reboot"
        sleep 1
    done
    echo open >>"$work/orders"
}

# Prints the disk's used MiB and inodes, and the MiB of skep's own processes.
census() {
    on_host 'df -m --output=used,iused '"$data_root"' | tail -n 1
        for pid in $(pgrep -f "^[^ ]+ (daemon|companion|supervisor)( |$)"); do cat /proc/$pid/status; done |
            awk "/^RssAnon/ { kib += \$2 } END { print int(kib / 1024) }"' | xargs
}

# is_level DAYS COLUMN NAME: compares medians, because a single sample may fall into a backup.
is_level() {
    local quarter values medians=() highest=()
    for quarter in 0 1 2 3; do
        mapfile -t values < <(awk "int((\$1 - 1) * 4 / $1) == $quarter { print \$$2 }" "$work/census" | sort -n)
        [ ${#values[@]} != 0 ] || return 0
        medians+=("${values[${#values[@]} / 2]}") highest+=("${values[-1]}")
    done
    echo "$3 by quarter: medians ${medians[*]}; at most ${highest[*]}"
    (($1 < 365 || medians[3] * 100 <= medians[2] * (100 + LEVEL_PERCENT))) ||
        fail "the last quarter has more $3 than the one before it"
}

# judge DAYS
judge() {
    local lost refused
    lost=$(comm -23 <(sed -n 's/ 201$//p' "$work/orders" | sort) <(sql 'SELECT id FROM orders' | sort) | wc -l)
    refused=$(sed '/^rebooting/,/^open/d' "$work/orders" | grep -cv ' 201$' || true)
    echo "orders: $(grep -c ' 201$' "$work/orders") acknowledged, $lost of them lost; $refused refused outside reboots"
    ((lost == 0 && refused == 0)) || fail "not every order is there"
    # Only failed releases and reboots are reasons for an alert.
    ! skep timeline --kind alert --format '{{.ID}}: {{.Text}}' | grep -E '^(disk|memory|kernel|lookups)-|is degraded' ||
        fail "there was a false alert"
    is_level "$1" 2 "disk in MiB"
    is_level "$1" 3 inodes
    is_level "$1" 4 "memory in MiB"
}

# live DAYS: only a whole year must be level. The bounds of caches and histories take months to reach.
live() {
    open_shop
    customer >>"$work/orders" &
    for ((day = 1; day <= $1; day++)); do
        live_day
        echo "$day $(census)" | tee -a "$work/census" | xargs printf 'day %s: %s MiB and %s inodes on disk, %s MiB of memory\n'
    done
    touch "$work/closed"
    wait $!
    skep node df
    judge "$1"
}
