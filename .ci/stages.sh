# The stages of `.ci/release`, in their order. A function `stage_NAME` is a stage, and the comment above it is its line in
# `.ci/release --list`. Each takes under 40 minutes on two cores. `$commit` is the commit that is tested.
source .ci/install.sh

# Each commit has its own seeds, and a failure can be repeated.
first_seed=$((16#${commit:0:7} * 10000))

# The stages of one commit share an installation.
prepare() {
    if [ "$(cat .venv/installed 2>/dev/null)" = "$commit" ] && require_extension; then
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

# the gate for each change
stage_change() { bash .ci/run; }

# the tests with real ensembles and others' programs that no other stage has
stage_servers() { prepare; test_part servers; }

# the tests of tools/
stage_tools() {
    prepare
    install_from_conda helm 'kubernetes-helm<5'
    test_part tools
    test_part tools-with-servers
}

# ensembles with servers of each earlier release
stage_releases() { prepare; test_part releases; }

# the test suites of kazoo and tooz, and Curator's recipes
stage_suites() { prepare; test_part suites; }

# every command beside running programs, on three servers with Curator, and 500 fresh seeds on one server
stage_in-use() {
    prepare
    export TESTS_IN_USE_SEEDS=$first_seed:$((first_seed + 500))
    test_part in-use-ensembles
    test_part in-use
}

# the web UI in Chromium
stage_browsers() { prepare; test_part browsers; }

# the manual's steps for a service, on hosts with systemd
stage_systemd() { prepare; test_part systemd; }

# an operator's steps, drawn at random, on hosts with systemd
stage_operator() { prepare; TESTS_DEPLOY_SEED=$first_seed test_part operator -n0; }

# 15 drawn migrations from ZooKeeper, back and forth, on hosts with systemd: one for each of the operator's mistakes
stage_migration() { prepare; TESTS_MIGRATION_SEEDS=$first_seed:$((first_seed + 15)) test_part migration -n0; }

# the Helm chart on a real Kubernetes API server
stage_chart() {
    prepare
    install_from_conda helm 'kubernetes-helm<5'
    install_from_conda kubectl kubernetes-client
    install_from_conda kube-apiserver kubernetes-server
    install_from_conda etcd etcd
    test_part chart
}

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

# the C extension with the newest gcc and Python
stage_newest() { bash .ci/newest; }

# the README's commands and the container image on Debian 13
stage_debian() {
    prepare
    command -v debootstrap >/dev/null && command -v podman >/dev/null && command -v runc >/dev/null ||
        install_from_debian debootstrap podman runc
    test_part debian -n0
}

# the disk images that power cuts can leave
stage_power-cuts() { prepare; tool test-power-cuts --seed $first_seed --jobs "$(nproc)" --output build/failures; }

# a crash at each failpoint
stage_crashes() { prepare; tool test-failpoints --action crash --output build/failures; }

# a delay and an error at each failpoint
stage_failpoints() {
    prepare
    for action in delay fail; do tool test-failpoints --action $action --output build/failures; done
}

# damaged files at a start, and under a running server
stage_damage() {
    prepare
    tool test-corruption --seed $first_seed --parallel "$(nproc)"
    tool test-scrub --seed $first_seed
}

# 20 minutes of writes, in which latency, memory and disk use stay flat
stage_endurance() { prepare; tool test-endurance --minutes 20; }

# an ensemble's memory over a month's work
stage_churn() { prepare; tool test-endurance --churn --minutes 120; }

compare_a_third_of_the_faults() {
    prepare
    local faults
    faults=$(.venv/bin/python -c "from tools.crash.comparison.cli import FAULTS; print(*list(FAULTS)[$1::3], sep=',')")
    tool compare-faults --only "$faults" --json "build/release/$commit/faults-$(($1 + 1)).json"
}

# the table of faults beside Apache ZooKeeper and the last release: the first third
stage_faults-1() { compare_a_third_of_the_faults 0; }

# the second third
stage_faults-2() { compare_a_third_of_the_faults 1; }

# the last third
stage_faults-3() { compare_a_third_of_the_faults 2; }

# 500 fresh seeds of the simulator
stage_seeds-1() { prepare; simulate $first_seed 500; }

# 500 more
stage_seeds-2() { prepare; simulate $((first_seed + 1000)) 500; }

# 1,000 fresh seeds with faults that last
stage_seeds-lasting() { prepare; simulate $((first_seed + 2000)) 1000 --lasting; }

# 500 fresh seeds with failing disks or an operator's mistakes
stage_seeds-disks() {
    prepare
    simulate $((first_seed + 3000)) 250 --disks
    simulate $((first_seed + 4000)) 250 --slips
}

# 500 fresh seeds with the client's recipes, or without clients
stage_seeds-recipes() {
    prepare
    simulate $((first_seed + 5000)) 250 --recipes
    simulate $((first_seed + 6000)) 250 --bare
}
