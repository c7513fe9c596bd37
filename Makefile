# On Debian and Ubuntu, the targets first install what they need: see tools/setup.sh.
.PHONY: help demo demo-replication test test-system stress lint fmt docs bench bench-brokers
.PHONY: release install clean

export PATH := $(or $(CARGO_HOME),$(HOME)/.cargo)/bin:$(PATH)
# Sets up for all targets of the command line at once, so that sudo asks only once.
XTASK = tools/setup.sh $@ $(filter-out help fmt install clean,$(MAKECMDGOALS)) && exec cargo xtask

help:
	@echo "make demo               build spanlog and demonstrate it"
	@echo "make demo-replication   demonstrate automatic failover and repair in a group on etcd"
	@echo "make test               test the engine, the command and the packages"
	@echo "make test-system        long simulations, lints, RocketMQ, clusters, brokers, sanitizers and bundlers"
	@echo "make stress             repeat randomized and concurrent tests while the machine is busy"
	@echo "make lint               check dependencies, lints and documentation"
	@echo "make fmt                format the source"
	@echo "make docs               build the documents into a site, and check their links"
	@echo "make bench              run the benchmarks, and update the figures in the documents"
	@echo "make bench-brokers      compare the brokers with RocketMQ, mosquitto and Redis"
	@echo "make release            build, check and list the packages of all platforms"
	@echo "make install PREFIX=/usr/local [SLIM=1]   install the command and the C and C++ library"
	@echo "make clean              remove all build output"
	@echo "cargo xtask help        lists the suites and other commands"

demo test test-system docs bench release:
	@$(XTASK) $@

demo-replication:
	@$(XTASK) demo replication

stress: export SPANLOG_ROUNDS ?= 10
stress:
	@$(XTASK) stress

lint:
	@$(XTASK) test lints

fmt:
	@cargo fmt --all
	@cargo fmt --manifest-path integrations/rocketmq/Cargo.toml

bench-brokers:
	@$(XTASK) bench rocketmq mosquitto mqtt celery

PREFIX ?= /usr/local
PROFILE = release
install:
	@PROFILE="$(PROFILE)" tools/install.sh "$(PREFIX)"

clean:
	@cargo clean
	@rm -rf tests/interop/target tests/cluster/java/target tools/benches/peers/target
	@rm -rf integrations/rocketmq/target integrations/rocketmq/tests/java/target
