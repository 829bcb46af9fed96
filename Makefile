# Quorate. `make` alone lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
NODE_MODULES := node_modules/.package-lock.json
PACKAGE := dist/.built
PERL_SOURCES := $(shell find src -name '*.pl')
PACKAGE_SOURCES := $(shell find raft system storage src python/quorate* -type f -not -name '*.pyc' -not -path '*/pack-guard/*') \
	python/pyproject.toml docs/operations/alerts.md tsconfig.json package.json
IN_THIS_FOLDER := --global=false --location=project --prefix=.

SEEDS ?= 1..300
PROFILE ?=
FAULTS_MS ?=
JOBS ?=
RUN_TESTS := node test/runner/run.ts
# One checker and rarer garbage collection halve the CPU time of the compiler.
TSC := GOGC=400 node_modules/.bin/tsc --checkers 1
# With this cache, only the first process that loads a source file has to strip its types.
demo test docs check verify sim: export NODE_COMPILE_CACHE ?= $(CURDIR)/node_modules/.cache/compiled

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

$(PACKAGE): $(NODE_MODULES) $(PACKAGE_SOURCES)
	@node src/build/library.ts
	@touch $@

build: $(PACKAGE) ## write the npm package's code, its declarations and the dashboard to dist/

# The demo keeps a complete installation up to date. Without one, it installs only what it needs.
demo: $(wildcard $(NODE_MODULES)) ## hash 5,000 files on a cluster while its leader and a worker are killed
	@test -e $(NODE_MODULES) || node bench/demo/install.ts
	node bench/demo/demo.ts

chat: build ## install and start the chat of examples/ai-agent, in .out/chat
	mkdir -p .out/chat
	cp examples/ai-agent/*.* .out/chat
	cd .out/chat && npm install --no-audit --no-fund --loglevel=error "./$$(npm pack --ignore-scripts --silent ../..)"
	cd .out/chat && npm start

test: $(NODE_MODULES) ## run the quick tests (FILES='test/unit/raft/*.test.ts' selects files)
	@$(RUN_TESTS) $(or $(FILES),quick)

docs: $(NODE_MODULES) ## regenerate the reference pages in docs/
	@UPDATE_DOCS=1 $(RUN_TESTS) test/docs/*.test.ts test/integration/package/sdk-reference.test.ts
	@# This test reads the pages that the line above has written.
	@UPDATE_DOCS=1 $(RUN_TESTS) test/integration/package/stable-names.test.ts

coverage: $(NODE_MODULES) ## run the quick tests under c8, and write .out/coverage/index.html (FILES= selects files)
	npx --no-install c8 --all --src raft --src system --src storage --src src --merge-async \
		--include '{raft,system,storage,src}/**/*.ts' --exclude 'src/dashboard/**' --reports-dir .out/coverage \
		--reporter text-summary --reporter html $(MAKE) --no-print-directory test

check: build ## run the longer checks (TIER=ci, gate or rotation; SINCE=revision or ONLY='name name' selects parts; MEMBER=name narrows a part; LIST=1 lists them)
	@node test/runner/checks/main.ts $(ONLY) $(if $(TIER),--tier $(TIER)) $(if $(SINCE),--since '$(SINCE)') \
		$(if $(CANDIDATE),--candidate '$(CANDIDATE)') $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SHARD),--shard $(SHARD)) \
		$(if $(NODE_RELEASE),--node $(NODE_RELEASE)) $(if $(FULL),--full) $(if $(AGAIN),--again) $(if $(LIST),--list) $(if $(SAVE),--save)

types: $(NODE_MODULES) ## check the types
	$(TSC) --incremental --tsBuildInfoFile .out/types.tsbuildinfo
	$(TSC) --incremental --tsBuildInfoFile .out/dashboard.tsbuildinfo --project src/dashboard

verify: types ## check the types, lint, and check imports, cycles, pure folders and links; changes no source
	npx --no-install biome ci --error-on-warnings
	for file in $(PERL_SOURCES); do perl -c $$file || exit; done
	$(RUN_TESTS) test/lint/structure.test.ts test/lint/clocks.slow.test.ts test/lint/links.test.ts

fix: $(NODE_MODULES) ## format the code and apply the linter's fixes
	npx --no-install biome check --write

sim: $(NODE_MODULES) ## simulate clusters under virtual time and faults (SEEDS=1..300, PROFILE=storm, FAULTS_MS=500 for short seeds, JOBS=2)
	node test/simulation/main.ts --seeds $(SEEDS) $(if $(PROFILE),--profile $(PROFILE)) $(if $(FAULTS_MS),--faults-ms $(FAULTS_MS)) $(if $(JOBS),--jobs $(JOBS))

site/node_modules/.package-lock.json: site/package-lock.json
	cd site && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

site: site/node_modules/.package-lock.json ## build the documentation as a site with search, in .out/site
	cd site && node prepare.js && npx --no-install vitepress build

screenshots: build ## take the screenshots in docs/images from two clusters, after they have run for MINUTES=15
	MINUTES=$(MINUTES) node test/e2e/browser/screenshots.ts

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
		node --expose-gc bench/$$name.ts $(if $(BASE),--base .out/base) $(ARGS) || exit; \
	done
	@rm -rf .out/base

pack: $(NODE_MODULES) ## build from scratch, write quorate-cluster-VERSION.tgz, and try the package (docs/internals/releasing.md)
	@test -z "$$(git status --porcelain)" || { echo 'error: there are uncommitted changes; commit them first' >&2; exit 2; }
	@grep -qxF "## $$(node -p 'require("./package.json").version')" CHANGELOG.md || { echo 'error: CHANGELOG.md has no section for the version in package.json' >&2; exit 2; }
	rm -rf dist
	$(MAKE) --no-print-directory types build
	npm pack --loglevel notice
	node test/e2e/package/main.ts
	@echo '=== The checks of this release, as the record has them:'
	@node test/runner/checks/main.ts --report

clean: ## remove the build output
	rm -rf dist .out src/build/pack-guard/.npmignore
