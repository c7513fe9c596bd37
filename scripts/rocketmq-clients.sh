# Builds brokers/rocketmq and installs the official clients, for its tests and its benchmark.
# $python has the Python client and pytest.
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH" PYTHONDONTWRITEBYTECODE=1
clients=$PWD/brokers/rocketmq/tests
environment=$(realpath -m "${CARGO_TARGET_DIR:-target}")/python/rocketmq
python=$environment/bin/python

install_python_client() {
    cmp -s "$clients/requirements.txt" "$environment/requirements.txt" && return
    python3 -m venv --clear "$environment"
    "$python" -m pip install --quiet --disable-pip-version-check -r "$clients/requirements.txt"
    cp "$clients/requirements.txt" "$environment"
}

# have_java: succeeds if Maven and a JDK of Java 17 or later are installed.
have_java() { hash mvn 2>/dev/null && javac --release 17 -version >/dev/null 2>&1; }

# resolve_peers: downloads the libraries of benches/peers/Peers.java, and writes their class path.
resolve_peers() {
    mvn -q -B -f benches/peers/pom.xml -Dmdep.outputFile=target/classpath.txt \
        org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath </dev/null >&2
}

# build_java PROFILE [DIRECTORY]: builds a profile of a Maven project. The default project has the
# profiles client and broker, for the programs that use the Java client and the JVM broker.
build_java() (
    cd "${2:-$clients/java}"
    stamp=target/$1/built
    [ -e "$stamp" ] && [ -z "$(find . -path ./target -prune -o -type f -newer "$stamp" -print)" ] &&
        return
    mvn -q -B -Dstyle.color=never -P"$1" compiler:compile dependency:build-classpath </dev/null
    touch "$stamp"
)

# build_broker PROFILE [ARGUMENT...]: builds the broker and sets SPANLOG_ROCKETMQ, unless it is set.
build_broker() {
    [ -z "${SPANLOG_ROCKETMQ:-}" ] || return 0
    local built
    built=$(realpath -m "${CARGO_TARGET_DIR:-target}")/rocketmq
    # With an explicit target, cargo would compile the dependencies of build scripts twice.
    env -u CARGO_BUILD_TARGET cargo rustc --quiet --locked --target-dir "$built" \
        --manifest-path brokers/rocketmq/Cargo.toml --profile "$@"
    export SPANLOG_ROCKETMQ=$built/${1/dev/debug}/spanlog-rocketmq
}
