# Sourced by scripts/setup.sh: the one build that ./demo and ./test share.

# SKEP_PROFILE=release runs the demo or the tests with the fully optimised program, which takes much longer to build.
SKEP_PROFILE=${SKEP_PROFILE:-dev}
case $SKEP_PROFILE in dev | release) ;; *) die "SKEP_PROFILE is $SKEP_PROFILE: use dev or release" ;; esac

# To estimate the time left: an average dependency compiles as long as this many lines of our own source.
LINES_PER_DEPENDENCY=400

# Prints each package that the program is made of, and the work of compiling it, in lines.
work_by_package() {
    local name
    as_builder cargo tree --quiet --locked --package skep --edges normal,build --prefix none --format '{p}' |
        sort -u | while read -r name _; do
        if [[ $name = skep* ]]; then
            echo "$name $(find crates/*/"${name#skep-}"/src -name '*.rs' -not -path '*tests*' -exec cat {} + | wc -l)"
        else
            echo "$name $LINES_PER_DEPENDENCY"
        fi
    done
}

# show_progress WORK: reads cargo's JSON messages. A terminal gets one line that is rewritten, a log one for each tenth.
show_progress() {
    local -A work_of=()
    local total=0 finished=0 compiled=0 begun=$SECONDS shown_tenth=0 name work message percent line
    while read -r name work; do
        [ -z "${work_of[$name]:-}" ] || continue
        work_of[$name]=$work
        total=$((total + work))
    done <<<"$1"
    # A package's id is FOLDER#NAME@VERSION, or FOLDER/NAME#VERSION.
    local artifact='"reason":"compiler-artifact","package_id":"[^"]*[/#]([^"/#@]+)[@#][0-9]'
    while read -r message; do
        [[ $message != *'"kind":["custom-build"]'* && $message =~ $artifact ]] || continue
        name=${BASH_REMATCH[1]}
        work=${work_of[$name]:-0}
        work_of[$name]=0
        finished=$((finished + work))
        [[ $message != *'"fresh":true'* && $work != 0 ]] || continue
        compiled=$((compiled + work))
        percent=$((100 * finished / total))
        line="$percent% compiled"
        # The first crates are too small to tell the machine's speed.
        if [ $((SECONDS - begun)) -ge 30 ] && [ "$finished" != "$total" ]; then
            line+=", about $(((SECONDS - begun) * (total - finished) / compiled / 60 + 1)) min left"
        fi
        if [ -t 2 ]; then
            printf '\r\033[K    %s' "$line" >&2
        elif [ $((percent / 10)) != "$shown_tenth" ]; then
            shown_tenth=$((percent / 10))
            printf '    %s\n' "$line" >&2
        fi
    done
    [ ! -t 2 ] || printf '\r\033[K' >&2
}

# Builds the program and names it in SKEP_BIN, unless that names one already, such as the program of a package.
build() {
    [ -n "${SKEP_BIN:-}" ] || compile_program
    [ -x "$SKEP_BIN" ] || die "SKEP_BIN names $SKEP_BIN, which is no program"
    # The hosts of labs compute the program's digest once for all.
    export SKEP_DIGEST_CACHE=$CARGO_TARGET_DIR/digests
    as_builder mkdir -p "$SKEP_DIGEST_CACHE"
    say "the program is $SKEP_BIN"
}

compile_program() {
    local work built=$CARGO_TARGET_DIR/$SKEP_TARGET/${SKEP_PROFILE/dev/debug}/skep
    stage "building skep"
    [ -x "$built" ] || say "the first build downloads and compiles every dependency"
    work=$(work_by_package) || die "cargo cannot list the dependencies"
    # With --workspace, the dependencies get the features that the tests need, so ./test compiles none of them again.
    local packages=--workspace
    [ "$SKEP_PROFILE" = dev ] || packages=--package=skep
    as_builder cargo build --quiet --locked --profile "$SKEP_PROFILE" "$packages" --bin skep \
        --message-format json-render-diagnostics | show_progress "$work" || die "skep does not compile"
    # Labs copy the program, and its symbols are a large part of it.
    export SKEP_BIN=${built%/*}/stripped/skep
    strip_into "$SKEP_BIN" "$built"
}

# Builds the client without the daemon, as laptops have it, and names it in SKEP_CLIENT_BIN.
build_client() {
    local folder=$CARGO_TARGET_DIR/$SKEP_TARGET/debug
    as_builder cargo build --quiet --locked --workspace --bin skep-remote
    export SKEP_CLIENT_BIN=$folder/stripped/skep-remote
    strip_into "$SKEP_CLIENT_BIN" "$folder/skep-remote"
}

# strip_into COPY PROGRAM: renews a copy without symbols. Labs that run the old copy keep it.
strip_into() {
    [ ! "$1" -nt "$2" ] || return 0
    as_builder mkdir -p "${1%/*}"
    as_builder strip -o "$1.$$" "$2"
    mv "$1.$$" "$1"
}

# Builds every test program, and xtask.
build_all() { as_builder cargo build --workspace --locked --keep-going --all-targets; }
