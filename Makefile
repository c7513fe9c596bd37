# The targets demo, test, stress, bench, lint and release install missing dependencies on a Debian-like machine.
.PHONY: help demo test stress bench bench-peers bench-brokers lint fmt release install clean

help:
	@echo "make demo    build spanlog and demonstrate it"
	@echo "make test    run every test once"
	@echo "make stress  repeat randomized and concurrent tests while the machine is busy"
	@echo "make bench   run the benchmarks"
	@echo "make bench-peers   compare spanlog with other stores"
	@echo "make bench-brokers compare the brokers with RocketMQ and mosquitto"
	@echo "make lint    check format, dependencies and lints"
	@echo "make fmt     format the source"
	@echo "make release build, check and list the packages of all platforms"
	@echo "make install PREFIX=/usr/local [SLIM=1]   install the C and C++ library"
	@echo "make clean   remove all build output"

demo:
	@scripts/setup.sh demo
	@scripts/demo.sh

test:
	@scripts/test.sh

stress:
	@scripts/test.sh stress

bench:
	@scripts/setup.sh demo
	@scripts/bench.sh

bench-peers:
	@scripts/setup.sh test
	@scripts/bench-peers.sh

bench-brokers:
	@scripts/setup.sh test
	@scripts/bench-rocketmq.sh
	@scripts/bench-mqtt.sh

lint:
	@scripts/test.sh lint

fmt:
	@cargo fmt --all
	@cargo fmt --manifest-path brokers/rocketmq/Cargo.toml

release:
	@scripts/setup.sh test
	@scripts/release.sh

PREFIX ?= /usr/local
install:
	@packaging/install.sh "$(PREFIX)"

clean:
	@cargo clean
	@rm -rf tests/interop/target benches/peers/target brokers/rocketmq/target brokers/rocketmq/tests/java/target
	@rm -rf tests/cluster/java/target
