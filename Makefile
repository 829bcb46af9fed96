# Quorate. `make` alone lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
NODE_MODULES := node_modules/.package-lock.json
DIST := dist/.built
RUNNABLE := dist/.runnable
PACKABLE := dist/.packable
DASHBOARD := dist/src/dashboard/index.html
DASHBOARD_CHECKED := dist/.dashboard-checked
PERL_SOURCES := $(shell find src -name '*.pl')
SOURCES := $(PERL_SOURCES) $(shell find python/quorate* -name '*.py') python/pyproject.toml src/build/prom-client.cjs $(shell find raft system storage src test bench examples \( -name node_modules -o -name .out \) -prune -o -name '*.ts' -not -path 'src/dashboard/*' -print 2>/dev/null) tsconfig.json package.json
DASHBOARD_SOURCES := $(shell find src/dashboard -type f 2>/dev/null) $(shell find src/protocol src/model -type f 2>/dev/null) docs/operations/alerts.md package.json
IN_THIS_FOLDER := --global=false --location=project --prefix=.

SEEDS ?= 1..300
PROFILE ?=
FAULTS_MS ?=
JOBS ?=
# tap's default limit of 30 s per file is too short for slow machines. With source maps, a failing
# test names the line of its TypeScript source.
RUN_TESTS := TAP_TIMEOUT=400 node --enable-source-maps --test --test-reporter=./dist/test/runner/reporter.js

.PHONY: $(shell grep -oE '^[a-z0-9-]+:' Makefile | tr -d ':')

help:
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F':.*## ' '{printf "  make %-12s %s\n", $$1, $$2}'

$(NODE_MODULES): package-lock.json
	@command -v npm >/dev/null || { echo 'error: npm is not installed; Quorate needs Node.js 26 or newer with npm' >&2; exit 1; }
	@# The other install scripts would spend a minute on compiling optional add-ons that we never load.
	@# When a user installs Quorate from a folder or from git, npm inherits the flags of that command.
	npm ci --no-audit --no-fund --loglevel=error --ignore-scripts --include=dev --include=optional $(IN_THIS_FOLDER)
	npm rebuild $(IN_THIS_FOLDER) classic-level esbuild >/dev/null
	@touch $@

$(DIST): $(NODE_MODULES) $(SOURCES) $(DASHBOARD) $(DASHBOARD_CHECKED)
	@# The compiler's cache is valid only with the files that test/runner/tap/compile.js has overwritten.
	@rm -f dist/.transpiled
	@if [ -d dist/.tsc-output ]; then cp -R dist/.tsc-output/. dist && rm -r dist/.tsc-output; fi
	@find dist -name '*.js' -not -path 'dist/src/dashboard/*' 2>/dev/null | while read -r js; do src=$${js#dist/}; [ -e "$${src%.js}.ts" ] || rm -f "$$js" "$$js.map" "$${js%.js}.d.ts"; done
	@# One checker and rarer garbage collection halve the CPU time of the compiler.
	GOGC=400 npx --no-install tsc --checkers 1 --incremental --tsBuildInfoFile dist/.tsbuildinfo
	@npm run --silent bundle
	@node dist/test/runner/groups.js
	@touch $@ $(RUNNABLE) $(PACKABLE)

# What the package contains, without the tests and without checking types. This overwrites the files
# of `make build`, so the next build must not trust its cache.
$(PACKABLE): $(NODE_MODULES) $(SOURCES) $(DASHBOARD)
	@rm -f $(DIST) dist/.tsbuildinfo
	@GOGC=400 node_modules/.bin/tsc --checkers 1 --project src/build/tsconfig.package.json
	@node dist/src/build/library.js
	@touch $@

# Enough of dist to run Quorate and the demo, without waiting for the type checker. This overwrites
# the compiler's files, so the next `make build` must not trust its cache.
$(RUNNABLE): $(NODE_MODULES) $(SOURCES) $(DASHBOARD)
	@rm -f $(DIST) dist/.tsbuildinfo
	@node_modules/.bin/esbuild $(filter %.ts,$(filter raft/% system/% storage/% src/% bench/demo/% test/support/%,$(SOURCES))) \
		--outdir=dist --outbase=. --sourcemap --target=es2025 --log-level=error
	@node dist/src/build/library.js --no-types
	@touch $@

# The static files of the dashboard.
$(DASHBOARD): $(NODE_MODULES) $(DASHBOARD_SOURCES)
	@npm run --silent dashboard
	@touch $@

$(DASHBOARD_CHECKED): $(NODE_MODULES) $(DASHBOARD_SOURCES)
	@npx --no-install tsc -p src/dashboard --incremental --tsBuildInfoFile dist/.dashboard-tsbuildinfo
	@touch $@

build: $(DIST) ## check the types, and compile to dist/

# For the script `prepare` of package.json.
packable: $(PACKABLE)

demo: $(RUNNABLE) ## hash 5,000 files on a cluster while its leader and a worker are killed
	node dist/bench/demo/demo.js

chat: $(RUNNABLE) ## install and start the chat of examples/ai-agent, in .out/chat
	mkdir -p .out/chat
	cp examples/ai-agent/*.* .out/chat
	cd .out/chat && npm install --no-audit --no-fund --loglevel=error "./$$(npm pack --ignore-scripts --silent ../..)"
	cd .out/chat && npm start

test: build ## run the quick tests (FILES='dist/test/unit/raft/*.test.js' selects files)
	@$(if $(FILES),$(RUN_TESTS) --test-concurrency=3 --test-timeout=900000 $(FILES),TAP_TIMEOUT=400 node --enable-source-maps dist/test/runner/run-groups.js dist/groups/*.test.js)

test-file: $(NODE_MODULES) ## run FILE=test/unit/cluster/commands/tasks/retry.test.ts on the sources as they are, without checking types
	$(if $(FILE),,@echo 'error: name a test, as in FILE=test/unit/cluster/commands/tasks/retry.test.ts' >&2; exit 2)
	@node test/runner/tap/compile.js
	@$(RUN_TESTS) $(patsubst %.ts,dist/%.js,$(FILE))

docs: build ## regenerate the reference pages in docs/
	@UPDATE_DOCS=1 $(RUN_TESTS) dist/test/docs/*.test.js
	@# This test reads the pages that the line above has written.
	@UPDATE_DOCS=1 $(RUN_TESTS) dist/test/lint/stable-names.test.js

coverage: build ## run the quick tests under c8, and write .out/coverage/index.html (FILES= selects files)
	npx --no-install c8 --all --src raft --src system --src storage --src src --exclude-after-remap --merge-async \
		--include '{raft,system,storage,src}/**/*.ts' --exclude 'src/dashboard/**' --reports-dir .out/coverage \
		--reporter text-summary --reporter html $(MAKE) --no-print-directory test

check: build ## run the longer checks (TIER=ci, gate or rotation; SINCE=revision or ONLY='name name' selects parts; MEMBER=name narrows a part; LIST=1 lists them)
	@node dist/test/runner/checks/main.js $(ONLY) $(if $(TIER),--tier $(TIER)) $(if $(SINCE),--since '$(SINCE)') \
		$(if $(CANDIDATE),--candidate '$(CANDIDATE)') $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SHARD),--shard $(SHARD)) \
		$(if $(NODE_RELEASE),--node $(NODE_RELEASE)) $(if $(FULL),--full) $(if $(AGAIN),--again) $(if $(LIST),--list) $(if $(SAVE),--save)

verify: build ## compile, lint, and check imports, cycles, pure folders and links; changes no source
	npx --no-install biome ci --error-on-warnings
	for file in $(PERL_SOURCES); do perl -c $$file || exit; done
	$(RUN_TESTS) dist/test/lint/structure.test.js dist/test/lint/clocks.slow.test.js dist/test/lint/links.test.js

fix: $(NODE_MODULES) ## format the code and apply the linter's fixes
	npx --no-install biome check --write

sim: build ## simulate clusters under virtual time and faults (SEEDS=1..300, PROFILE=storm, FAULTS_MS=500 for short seeds, JOBS=2)
	node dist/test/simulation/main.js --seeds $(SEEDS) $(if $(PROFILE),--profile $(PROFILE)) $(if $(FAULTS_MS),--faults-ms $(FAULTS_MS)) $(if $(JOBS),--jobs $(JOBS))

site/node_modules/.package-lock.json: site/package-lock.json
	cd site && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

site: site/node_modules/.package-lock.json ## build the documentation as a site with search, in .out/site
	cd site && node prepare.js && npx --no-install vitepress build

screenshots: build ## take the screenshots in docs/images from two clusters, after they have run for MINUTES=15
	MINUTES=$(MINUTES) node dist/test/e2e/browser/screenshots.js

BENCHES := $(sort scheduler $(basename $(notdir $(wildcard bench/*.ts))))
BENCH_PEERS := bench/peers/node_modules/.package-lock.json
$(BENCH_PEERS): bench/peers/package.json bench/peers/package-lock.json
	cd bench/peers && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

bench: NAME = lifecycle latency failover
bench: BASE = $(if $(filter compare scenarios wakes,$(NAME)),baseline)
bench: build $(BENCH_PEERS) ## run benchmarks (NAME=payloads selects one from bench/README.md, ARGS='--rounds 3' are its flags, BASE=revision is the build to compare with)
	$(if $(filter-out $(BENCHES),$(NAME)),@echo 'error: there is no bench "$(NAME)". NAME is one of: $(BENCHES)' >&2; exit 2)
	$(if $(BASE),bash test/support/build-revision.sh '$(BASE)')
	for name in $(patsubst scheduler,scheduler/main,$(NAME)); do \
		node --expose-gc dist/bench/$$name.js $(if $(BASE),--base .out/base) $(ARGS) || exit; \
	done
	@rm -rf .out/base

pack: $(NODE_MODULES) ## compile from scratch, write quorate-cluster-VERSION.tgz, and try the package (docs/internals/releasing.md)
	@test -z "$$(git status --porcelain)" || { echo 'error: there are uncommitted changes; commit them first' >&2; exit 2; }
	@grep -qxF "## $$(node -p 'require("./package.json").version')" CHANGELOG.md || { echo 'error: CHANGELOG.md has no section for the version in package.json' >&2; exit 2; }
	rm -rf dist
	$(MAKE) --no-print-directory build
	npm pack --loglevel notice
	node dist/test/e2e/package/main.js
	@echo '=== The checks of this release, as the record has them:'
	@node dist/test/runner/checks/main.js --report

clean: ## remove the build output
	rm -rf dist .out src/build/pack-guard/.npmignore
