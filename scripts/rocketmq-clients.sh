# Installs the official RocketMQ clients for the tests and the benchmark of brokers/rocketmq, unless
# they are up to date. $python has the Python client and pytest.
export PYTHONDONTWRITEBYTECODE=1
clients=$PWD/brokers/rocketmq/tests
environment=$(realpath -m "${CARGO_TARGET_DIR:-target}")/python/rocketmq
python=$environment/bin/python

install_python_client() {
    cmp -s "$clients/requirements.txt" "$environment/requirements.txt" && return
    python3 -m venv --clear "$environment"
    "$python" -m pip install --quiet --disable-pip-version-check -r "$clients/requirements.txt"
    cp "$clients/requirements.txt" "$environment"
}

# build_java client|broker: builds the programs that use the Java client or the JVM broker.
build_java() (
    cd "$clients/java"
    stamp=target/$1/built
    [ -e "$stamp" ] && [ -z "$(find pom.xml "$1" -newer "$stamp")" ] && return
    mvn -q -B -Dstyle.color=never -P"$1" compiler:compile dependency:build-classpath </dev/null
    touch "$stamp"
)
