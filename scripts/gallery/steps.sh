# Sourced by scripts/gallery/life: the steps of a life. Each ends with the application in service, and sets `expected`
# if it takes the data back. A step that does not apply to the application calls `skip`.
# shellcheck disable=SC2034,SC2154

# An application's own steps and `recovery` follow these.
STEPS=(first_deploy restart reboot drain new_version failed_version rollback_with_data new_password backup restore dump
    preview tried_version checked_backup)
# The steps that Compose has, too.
STEPS_OF_COMPOSE=(first_deploy restart reboot new_version)

first_deploy() {
    before_deploy
    deploy
    once_up prepare
    once_up write
    expected=1
}

restart() { skep restart; }

# The hosts lose their power.
reboot() {
    lab kill "${NODES[@]}"
    lab start "${NODES[@]}"
    soon is_green
    soon has_all_data
}

drain() {
    local node
    node=$(docker service ps --filter desired-state=running --format '{{.Node}}' "${STACK}_${DATABASE:-$MAIN}" | sed -n 1p)
    skep node drain "$node"
    docker node update --availability active "$node"
    soon is_green
    soon has_all_data
}

new_version() {
    if has_skep; then
        mkdir "$work/target"
        skep backup target set "$work/target" --schedule @daily >"$work/key"
        revision_before=$(revision)
    fi
    count_before=$expected
    derive next 'ENV RELEASE=next'
    deploy
}

# A writer keeps its new image, which may have changed the files. Its owner then rolls back by hand.
failed_version() {
    local status=0
    derive broken 'ENTRYPOINT ["false"]'
    deploy || status=$?
    case $status in
        3) ;;
        4) skep rollback "$STACK" ;;
        *) fail "the deploy of a broken image has exited with $status" ;;
    esac
    use_version next
}

rollback_with_data() {
    [ -n "$HAS_VOLUMES" ] || { skip; return; }
    skep rollback "$STACK" "$revision_before" --with-data --yes
    use_version
    expected=$count_before
}

new_password() {
    [ -n "${PASSWORD:-}" ] || { skip; return; }
    skep backup now --stack "$STACK"
    skep env set "$PASSWORD=$RANDOM-another-long-password"
    has_all_data
    # The backup has the old password.
    skep backup restore --stack "$STACK" --yes
}

# The target is on the hosts' own disk, so the volumes never count as protected.
has_proved() { skep backup status --format '{{.Proved}}' | grep -x "$1"; }

backup() {
    skep backup now
    [ -z "${DATABASE:-}" ] || soon has_proved 'database started'
    count_before=$expected
}

restore() {
    [ -n "$HAS_VOLUMES" ] || { skip; return; }
    skep backup restore --stack "$STACK" --yes
    expected=$count_before
}

make_dump() {
    echo "services: {$DATABASE: {deploy: {labels: {skep.backup.consistency: dump}}}}" >dump.yaml
    deploy -f compose.yaml -f compose.override.yaml -f dump.yaml
    skep backup now --stack "$STACK"
    skep backup ls --format '{{.Consistency}}' | grep hook
}

restore_dump() {
    write
    skep backup restore --stack "$STACK" --yes
    has_all_data
    deploy
}

dump() {
    [ -n "${DATABASE:-}" ] || { skip; return; }
    make_dump
    soon has_proved 'dump loaded'
    restore_dump
}

# A further step after a major version, whose server has other defaults and other tools.
dump_of_new_version() {
    make_dump
    restore_dump
}

preview() {
    skep backup now
    skep preview enable --domain preview.test --from-backup
    [ -z "${PASSWORD:-}" ] || skep env set --preview all "$PASSWORD=only-for-all-previews"
    deploy --preview copy
    (PREVIEW=(--preview copy) DOMAIN=copy.preview.test; soon has_all_data)
    skep down --preview copy --yes
}

# A deploy may put two replicas on one host. The swarm then moves one of them.
is_spread() {
    [ -z "$(docker service ps --filter desired-state=running --format '{{.Node}}' "${STACK}_$MAIN" | sort | uniq -d)" ]
}

# Prints what a failed try must leave as it is.
production() {
    docker service inspect --format '{{json .Spec}} {{json .PreviousSpec}}' "${STACK}_$MAIN"
    docker stack ps --quiet --filter desired-state=running "$STACK" | sort
}

# A broken version gets no further than the sealed copy, so even a writer keeps its task.
tried_version() {
    local status=0 before
    soon is_spread
    before=$(production)
    derive broken 'ENTRYPOINT ["false"]'
    deploy --try || status=$?
    [ $status = 3 ] || fail "the try of a broken image has exited with $status"
    [ "$(production)" = "$before" ] || fail "the try has changed production"
    derive tried 'ENV RELEASE=tried'
    deploy --try
}

checked_backup() {
    [ -n "$HAS_VOLUMES" ] || { skip; return; }
    skep backup now
    skep backup check
}

# All hosts are lost, and one new one has only the target and the key.
recovery() {
    skep backup now
    lab down
    start_lab --workers 0 --no-swarm
    NODES=(node1)
    skep backup recover "$work/target" --recovery-key-file "$work/key" --advertise-addr "$address" --production
}
