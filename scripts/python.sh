# Functions for the scripts that build the Python package or use tools from PyPI, such as cargo-nextest.
# Installs the tools in the target directory when their list has changed.
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH" PYTHONDONTWRITEBYTECODE=1
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore
mkdir -p "${CARGO_TARGET_DIR:-target}/python"
CARGO_TARGET_DIR=$(realpath "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
built=$CARGO_TARGET_DIR/python
tools=$built/tools
list=scripts/requirements.txt
if ! cmp -s "$list" "$tools/installed.txt"; then
    rm -rf "$tools"
    python3 -m venv "$tools"
    "$tools/bin/pip" install --quiet --requirement "$list" && cp "$list" "$tools/installed.txt"
fi
PATH=$tools/bin:$PATH

# wheel: builds the package in $built/dist with the cargo profile $PROFILE (default: release).
wheel() {
    rm -rf "$built/dist"
    (cd bindings-python &&
        maturin build --quiet --profile "${PROFILE:-release}" --locked --out "$built/dist")
}

# fresh NAME PYTHON PACKAGE: creates a virtual environment with the package and access to the tools.
fresh() {
    local home=$built/$1
    rm -rf "$home"
    "$2" -m venv "$home"
    echo "$tools"/lib/python3*/site-packages >"$(echo "$home"/lib/python3*/site-packages)/tools.pth"
    "$home/bin/pip" install --quiet --no-deps --no-build-isolation "$3"
}
