# make demo      starts a cluster on this machine, switches over and kills its primary under load, and links
#                to the web console (ENGINE=postgres, mariadb, mysql or redis)
# make demo-down stops this cluster and removes its data
# make demo-restore
#                destroys a cluster with all of its disks, and restores a chosen moment from its store
# make demo-launch
#                launches machines from user data, destroys them under load, and counts the lost rows
#                (as root; PART=solo, nodes or repairs; SIZE_MB=1000; TRINE_BIN=FILE compiles nothing)
# make demo-kubernetes
#                installs the chart on a kubelet of its own, ends pods and volumes, and counts the lost rows
#                (as root; ENGINE=postgres or mariadb; CONTEXT=NAME IMAGE=NAME:TAG uses that cluster instead)
# make build     builds the program for release: target/release/trine
# make package   builds dist/: a deb, an rpm, a tarball, an OCI image with the database, and checksums
#                (FORMATS="deb rpm tar oci"; ENGINE=postgres or mariadb; TRINE_BIN=FILE compiles nothing;
#                PROFILE=dist takes much longer, for a faster program)
# make docs      builds the manual as a site with a search: target/manual/index.html
# make check     the lints, the stored forms, and the unit tests of the crates that you changed
# make test      unit tests, model, simulation, and real clusters of PostgreSQL and MariaDB, for any user
#                (ONLY=switchover: the tests with this word in their names)
# make test-all  a round: every test once, as root, in hours. It goes on where it has stopped
#                (MINUTES=20 runs a slice; FRESH=1 begins anew; PART=scenarios; ROUND=n chooses the versions;
#                ONLY=dns:: keeps no record, and also takes VERSION=postgresql-19)
# make soak      long doses on a real disk, a torture of each version, and fuzzing, with the same options
# make test-aws  the Terraform modules and the programs for AWS, against moto
# make fuzz      new inputs for all parsers of bytes from outside
#                (FUZZ_SECONDS=60 for each parser; TARGETS="api replication")
# make bench     all measurements; the results are kept in bench/results/
# make torture   random faults on a real cluster under load, then restores from its store
#                (ENGINE=postgres or VERSION=mariadb-11; SEED=1 FAULTS=100 RESTORES=50; RECORD=1 keeps it)
# make sim       real agents in simulated clusters
#                (SEEDS=n, FROM=n; SEED=n tells the story of one cluster; DATABASE=postgres, mariadb or mysql;
#                CHANGES=1 also changes settings and members; OPERATIONS=1 mixes planned work with crashes)
# make model     everything that can happen to a small cluster (DEEP=1 checks more, for hours)

ENGINE ?= postgres
DIR ?= /var/tmp/trine-demo$(if $(filter-out postgres,$(ENGINE)),-$(ENGINE))
CARGO_TARGET_DIR ?= $(CURDIR)/target
export DIR ENGINE CARGO_TARGET_DIR

.PHONY: help demo demo-down demo-restore demo-launch demo-kubernetes
.PHONY: build package docs lint check test test-all soak fuzz bench torture sim model

help:
	@sed -n 's/^# //p' $(firstword $(MAKEFILE_LIST))

demo:
	@bash scripts/demo/local.sh

demo-down:
	@"$(or $(TRINE_BIN),$(CARGO_TARGET_DIR)/debug/trine)" local down --dir "$(DIR)" --wipe

demo-restore:
	@bash scripts/demo/restore.sh

demo-launch:
	@bash scripts/demo/launch.sh $(PART)

demo-kubernetes:
	@bash scripts/demo/kubernetes.sh

build:
	cargo build --release -p trine

package:
	@bash scripts/build/package.sh $(FORMATS)

docs:
	@bash scripts/build/docs.sh

lint:
	cargo fmt --all --check
	bash scripts/lint/style.sh
	bash scripts/lint/dependencies.sh
	bash scripts/lint/run.sh
	cargo clippy --workspace --all-targets -- -D warnings
	cargo clippy --workspace --test '*' -- -D warnings

check:
	cargo test --quiet -p trine-formats
	@$(MAKE) --no-print-directory lint
	@bash scripts/test/changed.sh

test:
	@bash scripts/test/run.sh $(ONLY:%='%')

test-all soak:
ifdef ONLY
	$(if $(MINUTES)$(PART)$(FRESH),$(error ONLY keeps no record, so it takes no MINUTES, PART or FRESH))
	@$(if $(ROUND),TRINE_TEST_ROUND=$(ROUND)) $(if $(VERSION),TRINE_TEST_VERSION=$(VERSION)) \
		bash scripts/test/tier.sh $(@:test-all=round) $(ONLY:%='%')
else
	@python3 scripts/test/round.py $(@:test-all=round) $(if $(MINUTES),--minutes "$(MINUTES)") \
		$(if $(filter 1,$(FRESH)),--fresh) $(if $(PART),--part "$(PART)") $(if $(ROUND),--round "$(ROUND)") \
		$(if $(SHARES),--shares "$(SHARES)" --share "$(SHARE)")
endif

.PHONY: test-aws
test-aws:
	@bash scripts/hosts/as-root.sh bash deploy/aws/tests/run.sh

fuzz:
	@bash scripts/test/fuzz.sh $(TARGETS)

bench:
	@bash scripts/bench.sh

torture:
	@bash scripts/test/torture.sh --seed "$(or $(SEED),1)" \
		--engine "$(patsubst postgresql,postgres,$(firstword $(subst -, ,$(VERSION)) $(ENGINE)))" \
		--faults "$(or $(FAULTS),100)" --restores "$(or $(RESTORES),50)" \
		$(if $(RESTORES),--epoch-ends "$(RESTORES)") $(if $(RECORD),--record)

model:
	cargo run --profile demo -p trine-sim --bin trine-model -- $(if $(DEEP),--deep)

sim:
	cargo run --profile demo -p trine-sim --bin trine-sim -- $(if $(DATABASE),--database $(DATABASE)) \
		$(if $(CHANGES),--changes) $(if $(OPERATIONS),--operations) $(if $(SITES),--sites) \
		$(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),1000) --from $(or $(FROM),1))
