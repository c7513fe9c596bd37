#!/usr/bin/env bash
# Unpacks Mosquitto 2.1 of Debian unstable with its libraries into a directory, unless it is there.
# Installs nothing, and needs no privileges. The directory gets bin/mosquitto and include/.
set -euo pipefail
home=$(realpath -m "${1:?usage: unpack-mosquitto.sh DIRECTORY}")
[ ! -x "$home/bin/mosquitto" ] || exit 0
rm -rf "$home"
mkdir -p "$home"/{apt/lists/partial,apt/archives/partial,bin,include}
cd "$home"

# The mirror is that of the machine's own Debian release.
# shellcheck disable=SC2016
mirrors=$(apt-get indextargets --no-release-info --format '$(REPO_URI)')
if ! mirror=$(grep -m 1 '/debian/$' <<<"$mirrors"); then
    echo "apt knows no mirror of Debian" >&2
    exit 1
fi
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] $mirror unstable main" >apt/sources.list
touch apt/status
apt=(apt-get --quiet --yes -o "Dir::Etc::SourceList=$home/apt/sources.list"
    -o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$home/apt/lists"
    -o "Dir::State::Status=$home/apt/status" -o "Dir::Cache=$home/apt" -o Debug::NoLocking=true
    -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends mosquitto libmosquitto-dev libstdc++6
for package in apt/archives/*.deb; do dpkg-deb --extract "$package" files; done
rm -r apt

# Only these headers, because the others belong to another release of the system.
cp -r files/usr/include/mosquitto* include
loaders=("$home"/files/usr/lib/*/ld-linux*)
libraries=$(dirname "${loaders[0]}")
PATH=$PATH:/sbin ldconfig -n "$libraries"
printf '#!/bin/sh\nexec %q --library-path %q %q "$@"\n' \
    "${loaders[0]}" "$libraries" "$home/files/usr/sbin/mosquitto" >bin/mosquitto.new
chmod +x bin/mosquitto.new
mv bin/mosquitto.new bin/mosquitto
