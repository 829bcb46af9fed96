# Quorate. `make` alone lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
NODE_MODULES := node_modules/.package-lock.json
DIST := dist/.built
DASHBOARD := dist/src/dashboard/index.html
PERL_SOURCES := $(shell find src -name '*.pl')
SOURCES := $(PERL_SOURCES) $(shell find python/quorate* -name '*.py') src/build/prom-client.cjs $(shell find raft system storage src test bench examples \( -name node_modules -o -name .out \) -prune -o -name '*.ts' -not -path 'src/dashboard/*' -print 2>/dev/null) tsconfig.json package.json
DASHBOARD_SOURCES := $(shell find src/dashboard -type f 2>/dev/null) $(shell find src/protocol src/model -type f 2>/dev/null) package.json

SEEDS ?= 1..300
PROFILE ?=
FAULTS_MS ?=
JOBS ?=
CYCLES ?= 300
NODE ?= 26
SECONDS_OF_CHAOS ?= 60
CHAOS_SEED ?=
HISTORY ?=
# `baseline` is the revision in bench/baseline: a tag does not travel with every clone.
BASE_REVISION = $(if $(filter baseline,$(BASE)),$(shell cat bench/baseline),$(BASE))
# Builds the revision BASE in .out/base.
define BUILD_BASE
@git rev-parse --verify --quiet '$(BASE_REVISION)^{commit}' >/dev/null || { echo 'error: this clone has no revision "$(BASE_REVISION)" (BASE=$(BASE)). Name one, as in BASE=HEAD~1; in a shallow clone run git fetch --unshallow first' >&2; exit 2; }
rm -rf .out/base && mkdir -p .out/base
git archive '$(BASE_REVISION)' | tar -x -C .out/base --exclude biome.json
cd .out/base && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build
endef
# tap's default limit of 30 s per file is too short for slow machines. With source maps, a failing
# test names the line of its TypeScript source.
RUN_TESTS := TAP_TIMEOUT=400 node --enable-source-maps --test --test-reporter=./dist/test/reporter.js

.PHONY: $(shell grep -oE '^[a-z0-9-]+:' Makefile | tr -d ':')

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F':.*## ' '{printf "  make %-18s %s\n", $$1, $$2}'

$(NODE_MODULES): package-lock.json
	@command -v npm >/dev/null || { echo 'error: npm is not installed; Quorate needs Node.js 20.19 or newer with npm' >&2; exit 1; }
	npm ci --no-audit --no-fund --loglevel=error
	@touch $@

setup: $(NODE_MODULES) ## install the locked dependencies

$(DIST): $(NODE_MODULES) $(SOURCES) $(DASHBOARD)
	@find dist -name '*.js' -not -path 'dist/src/dashboard/*' 2>/dev/null | while read -r js; do src=$${js#dist/}; [ -e "$${src%.js}.ts" ] || rm -f "$$js" "$$js.map" "$${js%.js}.d.ts"; done
	@# One checker and rarer garbage collection halve the CPU time of the compiler.
	GOGC=400 npx --no-install tsc --checkers 1 --incremental --tsBuildInfoFile dist/.tsbuildinfo
	@npm run --silent bundle
	@node dist/test/groups.js
	@touch $@

# The static files of the dashboard.
$(DASHBOARD): $(NODE_MODULES) $(DASHBOARD_SOURCES)
	@npm run --silent dashboard
	@touch $@

build: $(DIST) ## compile to dist/

demo: build ## hash node_modules on a cluster while its leader and a worker are killed
	node dist/bench/demo/demo.js

test: build ## run the quick tests (FILES='dist/test/unit/raft/*.test.js' selects files)
	@$(if $(FILES),$(RUN_TESTS) --test-concurrency=3 --test-timeout=900000 $(FILES),TAP_TIMEOUT=400 node --enable-source-maps dist/test/run-groups.js dist/groups/*.test.js)

test-file: $(NODE_MODULES) ## run FILE=test/unit/cluster/retry.test.ts on the sources as they are, without checking types
	$(if $(FILE),,@echo 'error: name a test, as in FILE=test/unit/cluster/retry.test.ts' >&2; exit 2)
	@node test/tap/compile.js
	@$(RUN_TESTS) $(patsubst %.ts,dist/%.js,$(FILE))

docs: build ## regenerate the reference pages in docs/
	@UPDATE_DOCS=1 $(RUN_TESTS) dist/test/docs/*.test.js

coverage: build ## run the quick tests under c8, and write .out/coverage/index.html (FILES= selects files)
	npx --no-install c8 --all --src raft --src system --src storage --src src --exclude-after-remap --merge-async \
		--include '{raft,system,storage,src}/**/*.ts' --exclude 'src/dashboard/**' --reports-dir .out/coverage \
		--reporter text-summary --reporter html $(MAKE) --no-print-directory test

test-times: build ## rank the quick tests by CPU time (FILES='dist/test/unit/raft/*.test.js' selects files)
	@TIMEFORMAT='%U %S'; for file in $(or $(FILES),dist/groups/*.test.js); do \
		times=$$({ time TAP_TIMEOUT=400 node $$file >/dev/null 2>&1; } 2>&1); echo "$$times $$file" | tee -a /dev/stderr; \
	done | awk '{ printf "%7.1f  %s\n", $$1 + $$2, $$3; sum += $$1 + $$2 } END { printf "%7.1f  in all\n", sum }' | sort -n

test-refusals: build ## check that a test reaches every refusal of a command, by each operand of its condition
	@$(RUN_TESTS) dist/test/refusals/main.js

test-e2e: build ## run the tests that start many processes, which `make test` leaves out
	node dist/test/long/main.js e2e

test-dashboard: build ## use every view of the dashboard in Chromium, and write .out/screenshots (VIEWS='queues tasks' selects)
	VIEWS='$(VIEWS)' node dist/test/long/main.js dashboard

test-long: build ## run the long checks: simulation, kills under load, deployments, installs (ONLY='name name' selects parts, LONG=1 runs them at full size)
	LONG=$(LONG) node dist/test/long/main.js $(ONLY)

test-nightly: build ## run every long check on an idle machine, which takes hours (SHARD=1/6 runs a sixth, LONG=1 the full size, WEEKS=1..10 ten seeds of the week)
	LONG=$(LONG) node dist/test/long/main.js --nightly $(if $(SHARD),--shard $(SHARD))

test/stacks/tools/node_modules/.package-lock.json: test/stacks/tools/package-lock.json
	cd test/stacks/tools && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

test-stacks: build test/stacks/tools/node_modules/.package-lock.json ## use the packed SDK with bundlers, test runners, frameworks and other runtimes, and run the examples (ONLY='jest bun' selects)
	node dist/test/stacks/main.js $(ONLY)

test-systemd: build ## follow docs/operations/deploy.md in a QEMU guest with systemd; needs root (GUEST_TREE=directory caches the guest's Debian)
	GUEST_TREE=$(GUEST_TREE) node dist/test/deploy/systemd-guest.js

test-kubernetes: build ## follow docs/operations/deploy.md on a real kubelet in private namespaces; needs root and cgroup v1
	node dist/test/deploy/kubelet.js

test-node: build ## run the quick tests on another Node.js release, fetched from npm (NODE=26)
	@node dist/test/support/fetch-node.js $(NODE) >/dev/null
	PATH="$$(node dist/test/support/fetch-node.js $(NODE)):$$PATH" $(MAKE) --no-print-directory test

verify: build ## compile, lint, and check imports, cycles, pure folders and links; changes no source
	npx --no-install biome ci --error-on-warnings
	for file in $(PERL_SOURCES); do perl -c $$file || exit; done
	$(RUN_TESTS) dist/test/structure.test.js dist/test/clocks.slow.test.js dist/test/links.test.js

fix: $(NODE_MODULES) ## format the code and apply the linter's fixes
	npx --no-install biome check --write

sim: build ## simulate clusters under virtual time and faults (SEEDS=1..300, PROFILE=storm, FAULTS_MS=500 for short seeds, JOBS=2, WRITE=1 records the result)
	node dist/test/sim/main.js --seeds $(SEEDS) $(if $(PROFILE),--profile $(PROFILE)) $(if $(FAULTS_MS),--faults-ms $(FAULTS_MS)) $(if $(JOBS),--jobs $(JOBS)) $(if $(WRITE),--keep-going --write)

model: build ## model-check the Raft core over all orders of messages, crashes and syncs (a minute; STATES=100000000 takes an hour)
	node dist/test/model/main.js $(if $(STATES),--long --write --states $(STATES)) $(if $(MINUTES),--minutes $(MINUTES))

mutants: build ## inject known bugs one at a time, and check that each is caught
	node dist/test/mutants/main.js --write

screenshots: build ## take the screenshots in docs/images from the demo, after it has run for MINUTES=15
	MINUTES=$(MINUTES) node dist/test/browser/screenshots.js

chaos: build ## kill, partition and pause real managers, and check linearizability (SECONDS_OF_CHAOS=60)
	node dist/test/chaos/history.js --seconds $(SECONDS_OF_CHAOS) $(if $(CHAOS_SEED),--seed $(CHAOS_SEED)) $(if $(HISTORY),--history $(HISTORY))

upgrade-test: build ## upgrade a cluster from BASE=revision (default HEAD) to this build and back, under load
	$(BUILD_BASE)
	BASE_BUILD=.out/base SEEDS=1..20 $(RUN_TESTS) dist/test/restarts/restarts.long.js
	BASE_BUILD=.out/base $(RUN_TESTS) --test-concurrency=1 dist/test/upgrade/agent.js dist/test/upgrade/cluster.js
	node dist/test/chaos/upgrade.js --base .out/base $(if $(CHAOS_SEED),--seed $(CHAOS_SEED))
	rm -rf .out/base

test-crash: build ## kill a writing process CYCLES=300 times and reopen its storage each time
	CYCLES=$(CYCLES) node dist/test/chaos/storage-kill.js

BENCHES := $(sort scheduler $(basename $(notdir $(wildcard bench/*.ts))))
BENCH_PEERS := bench/peers/node_modules/.package-lock.json
$(BENCH_PEERS): bench/peers/package.json bench/peers/package-lock.json
	cd bench/peers && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

bench: NAME = submit lifecycle latency failover
bench: BASE = $(if $(filter aged breaker compare coroutines embedded health-checks heap idle overload payloads scenarios start steady steps waiting,$(NAME)),baseline)
bench: build $(BENCH_PEERS) ## run benchmarks (NAME=payloads selects one from bench/README.md, ARGS='--rounds 3' are its flags, BASE=revision is the build to compare with)
	$(if $(filter-out $(BENCHES),$(NAME)),@echo 'error: there is no bench "$(NAME)". NAME is one of: $(BENCHES)' >&2; exit 2)
	$(if $(BASE),$(BUILD_BASE))
	for name in $(patsubst scheduler,scheduler/main,$(NAME)); do \
		node --expose-gc dist/bench/$$name.js $(if $(BASE),--base .out/base) $(ARGS) || exit; \
	done
	@rm -rf .out/base

pack: $(NODE_MODULES) ## compile from scratch, write quorate-VERSION.tgz, and try the package (docs/internals/releasing.md)
	@test -z "$$(git status --porcelain)" || { echo 'error: there are uncommitted changes; commit them first' >&2; exit 2; }
	@grep -qxF "## $$(node -p 'require("./package.json").version')" CHANGELOG.md || { echo 'error: CHANGELOG.md has no section for the version in package.json' >&2; exit 2; }
	rm -rf dist
	npm pack --loglevel notice
	node dist/test/install/main.js

audit: build ## ask the registry for advisories on all packages that users get, bundled or installed
	node dist/src/build/audit.js

clean: ## remove the build output
	rm -rf dist .out
