# Sourced by ./test and ./check: which tests a tier has, and how the tier smoke runs. Needs no root.
#
# A file in .config/tiers lists tests as `CRATE PREFIX`: those of skep-CRATE whose names begin with PREFIX. A test that
# no file lists is in the tier ci. A test that smoke and another file list is in the other tier.

# The tiers that only `./test --all` runs. The last three have no list, because they run no tests of crates.
SLOW_TIERS=(swarm data servers takeovers simulator databases sites systems)

# lines_of TIER…: prints the lists without their comments.
lines_of() {
    local tier
    for tier in "$@"; do
        [[ $tier =~ ^(databases|sites|systems)$ ]] || grep '^[a-z]' ".config/tiers/$tier"
    done
}

# listed_in TIER…: prints a filterset of nextest for the tests that these lists name.
listed_in() {
    lines_of "$@" | awk '
        { prefixes[$1] = prefixes[$1] (count[$1]++ ? "|" : "") ($2 == "" ? ".*" : $2) }
        END { for (crate in prefixes) printf "(package(=skep-%s) & test(/^(%s)/)) | ", crate, prefixes[crate] }'
    echo 'none()'
}

# filterset_of TIER
filterset_of() {
    local slow smoke
    slow="($(listed_in "${SLOW_TIERS[@]}"))"
    smoke="(($(listed_in smoke)) - ($(listed_in ci)) - $slow)"
    case $1 in
        smoke) echo "$smoke" ;;
        ci) echo "all() - $smoke - $slow" ;;
        *) listed_in "$1" ;;
    esac
}

# smoke_tests_of CRATE: of the names on standard input, prints those that are in the tier smoke.
smoke_tests_of() {
    awk -v crate="$1" -v smoke="$(lines_of smoke | paste -sd,)" -v others="$(lines_of ci "${SLOW_TIERS[@]}" | paste -sd,)" '
        function is_listed(name, list,    lines, number, words) {
            for (number = split(list, lines, ","); number > 0; number--) {
                split(lines[number], words, " ")
                if (words[1] == crate && substr(name, 1, length(words[2])) == words[2] "") return 1
            }
        }
        is_listed($0, smoke) && !is_listed($0, others)'
}

# Fails if a line of a list matches none of the tests on standard input, which are given as `CRATE NAME`. Without this
# check, a test that is renamed would change its tier in silence.
check_lists() {
    local tests crate prefix
    tests=$(cat)
    while read -r crate prefix; do
        grep -q "^$crate $prefix" <<<"$tests" || die "no test matches the line \`$crate $prefix\` in .config/tiers"
    done < <(lines_of smoke ci "${SLOW_TIERS[@]}")
}

# build_smoke with-labs|without-labs|only-labs: builds the tier's test programs. Prints the folder of each one's crate,
# and its path.
build_smoke() {
    local selection=() crate file
    [ "$1" = without-labs ] || selection+=(--test=e2e)
    if [ "$1" != only-labs ]; then
        selection+=(--lib --test=seeds --test=compose)
        for file in crates/pure/*/tests/*.rs crates/pure/*/tests/*/main.rs; do
            selection+=("--test=$(basename "${file%/main.rs}" .rs)")
        done
    fi
    # With the last two, the dependencies have the features that they have in a build of the whole workspace.
    for crate in crates/pure/* proxy sim e2e; do selection+=("--package=skep-${crate##*/}"); done
    selection+=(--package=skep --package=xtask)
    as_builder cargo test --no-run --locked --message-format json-render-diagnostics "${selection[@]}" |
        sed -n 's|.*"manifest_path":"\([^"]*\)/Cargo.toml".*"test":true},"features".*"executable":"\([^"]*\)".*|\1\t\2|p'
}

# smoke_tests_in FOLDER PROGRAM: prints the names of a program's tests that are in the tier smoke and match wanted_tests.
wanted_tests=.
smoke_tests_in() {
    local listed
    grep -qE "^${1##*/}( |$)" .config/tiers/smoke || return 0
    listed=$("$2" --list) || die "$2 cannot list its tests"
    sed -n 's/: test$//p' <<<"$listed" | smoke_tests_of "${1##*/}" | grep -E "$wanted_tests" || true
}

passed_count=0
failed_tests=()
# run_smoke_program FOLDER PROGRAM THREADS [COMMAND…]: runs a program's tests of the tier smoke, through the command if
# one is given, and counts them. The output of passed tests is not shown. The caller has made run_folder.
run_smoke_program() {
    local folder=$1 program=$2 threads=$3 crate=${1##*/} listed names log passed
    shift 3
    listed=$(smoke_tests_in "$folder" "$program") || exit
    [ -n "$listed" ] || return 0
    mapfile -t names <<<"$listed"
    log=$run_folder/log
    local file=${program##*/}
    printf '%s (%s): %s tests\n' "$crate" "${file%-*}" ${#names[@]}
    # Lab tests take seconds each, so they are named as they end.
    local shown='^test .*FAILED$'
    [ "$crate" != e2e ] || shown='^test .* \.\.\. '
    if ! "$@" env --chdir="$folder" timeout --foreground 30m "$program" --test-threads "$threads" --exact "${names[@]}" \
        </dev/null 2>&1 | tee "$log" | { grep --line-buffered "$shown" || true; }; then
        grep -v '\.\.\. ok$' "$log"
        mapfile -t names < <(sed -n "s/^test \([^ ]*\) .*FAILED$/$crate \1/p" "$log")
        failed_tests+=("${names[@]:-$crate, whose test program has crashed or hung}")
    fi
    passed=$(sed -n 's/^test result: [^ ]* \([0-9]*\) passed.*/\1/p' "$log" | tail -n 1)
    passed_count=$((passed_count + ${passed:-0}))
}

# Prints the counts of run_smoke_program, and fails if a test has failed.
report_smoke() {
    [ ${#failed_tests[@]} = 0 ] || printf 'FAILED: %s\n' "${failed_tests[@]}"
    [[ ${failed_tests[0]:-,} = *,* ]] || say "to repeat one: ./test ${failed_tests[0]#* }"
    say "$passed_count tests passed and ${#failed_tests[@]} failed, in $((SECONDS / 60)) min $((SECONDS % 60)) s"
    [ ${#failed_tests[@]} = 0 ]
}
