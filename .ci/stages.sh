# The stages of the release gate, in their order. A function `stage_NAME` is one kind of check, and the comment above it
# is its line in `.ci/release --list`. Those that the lists below do not set apart must fit into an hour on two cores.
# `$commit` is the commit that is tested. A stage draws its seeds from `$first_seed` on, and does more if `$is_long`.
source .ci/install.sh

# A release needs one pass of each of these, on any commit since the last release.
once_per_release="browsers python-alone chart newest debian"

# These take hours, or need other systems.
only_long="operator migration endurance mutants clickhouse"

# These read the README or the manual, so they run again after a change to prose alone.
reading_prose="change slow manual systemd browsers operator migration chart debian"

# The stages of one commit share an installation. It has the optimized build, because -O2 can expose undefined behaviour
# that -Og hides. The stage `change` tests the quick build.
prepare() {
    install_once
    if ! has_build optimized; then
        echo "+ ZKSTORE_BUILD=optimized python -m zkstore.installation"
        env -u CFLAGS -u LDFLAGS ZKSTORE_BUILD=optimized .venv/bin/python -m zkstore.installation 2>&1 |
            sed -E '/^(building|training) the /d'
    fi
    require_build optimized
}

install_once() {
    if [ "$(cat .venv/installed 2>/dev/null)" = "$commit" ]; then
        install_programs
    else
        install_all
        echo "$commit" > .venv/installed
    fi
}

tool() {
    echo "+ python -m tools $*"
    .venv/bin/python -m tools "$@"
}

install_container_tools() {
    command -v debootstrap >/dev/null && command -v podman >/dev/null && command -v runc >/dev/null ||
        install_from_debian debootstrap podman runc
}

# Usage: size USUAL LONG
size() { if $is_long; then echo "$2"; else echo "$1"; fi; }

# --- the hour ---

# the gate for each change
stage_change() { bash .ci/run; echo "$commit" > .venv/installed; }

# the package's tests that are too slow for each change
stage_slow() {
    prepare
    test_part slow
    if $is_long; then
        install_from_pypi -e '.[release]'
        test_part long-client
        test_part long-rest
    fi
}

# the manual's examples, and other tests that read it
stage_manual() { prepare; test_part prose; test_part prose-with-servers; }

# the tests with real ensembles and others' programs that no other stage has
stage_servers() {
    prepare
    test_part servers
    if $is_long; then test_part long-servers; fi
}

# the tests of tools/
stage_tools() {
    prepare
    install_from_conda helm 'kubernetes-helm<5'
    test_part tools
    test_part tools-with-servers
    if $is_long; then
        test_part long-tools
        ZKSTORE_COMPILED=false .venv/bin/python -m pytest -m 'long and python_alone'
    fi
}

# the simulator's seeds that have once failed, and 500 more in which every invariant must apply
stage_seeds() {
    prepare
    grep '^[0-9]' .ci/failed-seeds.txt | while read -r seed flags; do simulate $seed 1 $flags </dev/null; done
    simulate $((first_seed + 7000)) $(size 500 1000) --mixed --applied-min 3
    if $is_long; then
        simulate $first_seed 1000
        simulate $((first_seed + 2000)) 1000 --lasting
        for plans in --disks --slips --recipes --bare; do simulate $((first_seed + 3000)) 250 $plans; done
    fi
}

# small scenarios of consensus and leases, searched to their end, and each planted bug; with --long, all scenarios
stage_searches() {
    prepare
    ZKSTORE_COMPILED=false .venv/bin/python -m pytest tests/tools/sim/exploration
    if $is_long; then test_part searches -rP; fi
}

# a power cut at each sync of every load
stage_power-cuts() {
    prepare
    tool test-power-cuts --seed $first_seed --images 2000 --jobs "$(nproc)" --output build/failures
}

# a crash at each failpoint; with --long, also an error and a delay
stage_failpoints() {
    prepare
    for action in $(size crash "crash fail delay"); do
        # A trial waits for most of its time.
        tool test-failpoints --action $action --parallel $((3 * $(nproc))) --output build/failures
    done
}

# damaged files at a start, and under a running server
stage_damage() {
    prepare
    tool test-corruption --seed $first_seed --each $(size 2 3) --parallel "$(nproc)"
    tool test-scrub --seed $first_seed --flips $(size 500 1000)
}

# real servers under faults of all kinds
stage_nemesis() {
    prepare
    tool test-ensemble --seed $first_seed --seconds $(size 90 600) --output build/failures
    if $is_long; then
        for load in crashes upgrades; do tool test-ensemble --load $load --first-seed $first_seed --minutes 5; done
        tool test-ensemble --load recipes --seed $first_seed
    fi
}

# every command beside running programs, on three servers with Curator, and drawn runs on one server
stage_in-use() {
    prepare
    export TESTS_IN_USE_SEEDS=$first_seed:$((first_seed + $(size 100 600)))
    test_part in-use-ensembles
    test_part in-use
}

# ensembles that roll from the last release and back, and ordinary programs beside that release
stage_releases() { prepare; test_part releases; }

# the test suites of kazoo and tooz, and Curator's recipes
stage_suites() { prepare; test_part suites; }

# the manual's steps for a service, on hosts with systemd
stage_systemd() {
    prepare
    test_part systemd
    if $is_long; then test_part systemd-changes; fi
}

# the types for macOS, and the other kind of hosts file
stage_portability() {
    prepare
    .venv/bin/python -m mypy --cache-dir=.venv/mypy-darwin --platform darwin -p zkstore
    # On some machines `localhost` leads to ::1 as well, on others to 127.0.0.1 alone. The tests that resolve it run once
    # more, with the kind of hosts file that this machine does not have, in a mount namespace of their own.
    local hosts=.venv/hosts
    grep -vE '^\s*::1\s' /etc/hosts > $hosts || true
    grep -qE '^\s*::1\s(.*\s)?localhost(\s|$)' /etc/hosts || echo '::1 localhost ip6-localhost ip6-loopback' >> $hosts
    unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' $hosts \
        .venv/bin/python -m pytest -n0 --again=other-hosts -m 'not thorough and not heavy'
}

# --- once for each release ---

# the web UI in Chromium
stage_browsers() { prepare; test_part browsers; }

# the request path without the C extension, with other random inputs
stage_python-alone() {
    prepare
    # The files lie in memory if there is room, because many systems keep /tmp there.
    if [ "$(df --output=avail -BG /dev/shm | tr -dc 0-9)" -ge 4 ] && ! findmnt -O noexec /dev/shm >/dev/null; then
        in_memory=$(mktemp -d -p /dev/shm XXXX)
        trap 'rm -rf "$in_memory"' EXIT
        chmod 1777 "$in_memory"
        export TMPDIR=$in_memory
    fi
    for tests in 'not heavy' heavy; do
        ZKSTORE_COMPILED=false .venv/bin/python -m pytest --again=python-alone --hypothesis-seed=1 -m "$tests"
    done
}

# the Helm chart on a real Kubernetes API server
stage_chart() {
    prepare
    install_from_conda helm 'kubernetes-helm<5'
    install_from_conda kubectl kubernetes-client
    install_from_conda kube-apiserver kubernetes-server
    install_from_conda etcd etcd
    test_part chart
}

# both builds of the C extension with the newest gcc
stage_newest() { bash .ci/newest; }

# the README's commands and the container image on Debian 13
stage_debian() {
    prepare
    install_container_tools
    test_part debian -n0
    if $is_long; then test_part debian-all -n0; fi
}

# --- only with --long ---

# an operator's steps, drawn at random, on hosts with systemd
stage_operator() { prepare; TESTS_DEPLOY_SEED=$first_seed test_part operator -n0; }

# drawn migrations from ZooKeeper and back, on hosts with systemd, with each of the operator's mistakes
stage_migration() {
    prepare
    local stories
    stories=$(.venv/bin/python -c 'from tests.migration.mistakes import STORIES; print(len(STORIES))')
    TESTS_MIGRATION_SEEDS=$first_seed:$((first_seed + $(size 2 $stories))) test_part migration -n0
}

# 20 minutes of writes, in which latency, memory and disk use stay flat, and an ensemble's memory over a month's work
stage_endurance() {
    prepare
    tool test-endurance --minutes 20
    tool test-endurance --churn --minutes 120
}

# each sync removed, each guard changed, and 100 other conditions: a test must fail, or tools/mutation/survivors/ say why
stage_mutants() {
    prepare
    tool find-known-bugs --syncs --guards --jobs "$(nproc)"
    tool find-known-bugs --draw 100 --first-seed $first_seed --jobs "$(nproc)"
}

# real ClickHouse as a client
stage_clickhouse() {
    prepare
    command -v clickhouse-server >/dev/null || install_from_debian clickhouse-server
    install_from_pypi --no-deps chdb-core
    test_part clickhouse
}
