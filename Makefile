# Start with `make dev` and `make test`.
#
#   make dev                          three nodes on loopback with 16 groups
#   make dev ARGS="--nodes 1"         with other options of `quorate dev`
#   make test                         the quick tests, on the sources; takes under 3 minutes on two CPUs
#   make test ARGS="tests/unit -x"    the tests that these arguments to pytest name, long ones too, on the sources
#   make test-all                     every kind of test once, on the compiled wheel if there is a C compiler;
#                                     takes 10 to 25 minutes, after installing and compiling. Takes ARGS, too
#   make test-long                    the other tests, and more seeds; takes two to three hours
#   make test-long PART=releases      only these parts, with commas; docs/develop/testing.md lists them. Takes ARGS, too
#   make test RECORD=1                also record how long each file takes; the same for test-all and test-long
#   make lint                         ruff, its check of the format, the manual's links, and mypy for Linux and macOS
#   make wheel                        build the compiled wheel for production, in dist/; needs a C compiler
#   make fast                         install that wheel in .venv-fast
#   make client-wheel                 build quorate-client, the clients without the server, in dist/
#   make test-fast                    those of `make test-all` that run on the compiled wheel; takes ARGS, too
#   make generated                    regenerate the files that have "generated" in their paths, and copy the version
#   make docs                         build the manual as a site, in site/
#   make docs-serve                   the same, and show it at http://127.0.0.1:8000/; PORT=N for another port
#   make release                      build and check the source archive, both wheels, the jar and the site, in
#                                     dist/release/; needs git and Maven, and downloads packages
#   make screenshot                   retake the pictures of the dashboard in docs/images; needs Chromium

.DELETE_ON_ERROR:
.SUFFIXES:
.PHONY: help dev tell-time test test-all test-long wheel client-wheel fast test-fast lint generated docs docs-serve \
	screenshot release install install-dev install-test install-docs install-bench install-peers \
	install-peers-fast install-faults install-browser install-kubernetes install-kubelets lock clean

# The interpreter for .venv, unless PYTHON names one: the first of these on the whole PATH that can run a node and
# was built with optimizations, or else the first that runs and is Python 3.14 or newer.
CANDIDATES = python3.14 python3
PREFERRED_PYTHON = $(shell IFS=:; for p in $(CANDIDATES); do for folder in $$PATH; do \
	"$$folder/$$p" -I shards/runtime/process/interpreter.py >/dev/null 2>&1 && echo "$$folder/$$p" && exit; done; done)
FIRST_PYTHON = $(shell for p in $(CANDIDATES); do \
	"$$p" -c 'import sys; sys.exit(sys.version_info < (3, 14))' >/dev/null 2>&1 && echo "$$p" && break; done)
PYTHON ?= $(or $(PREFERRED_PYTHON),$(FIRST_PYTHON))

VENV := .venv
FAST := .venv-fast
SOURCES := $(shell find quorate ops bench shards router raftgroup primitives -name "*.py" -o -path "*/assets/*" \
	-o -name "*.generated.json" -o -name "*.proto" -o -name "*.sql")
BIN = $(VENV)/bin
# Says that dist/ has the wheel, with or without profile-guided optimization.
WHEEL := dist/.built$(if $(PGO),-profiled)
RELEASE_DIR := dist/release
RELEASE_VERSION = $(shell $(BIN)/python -m quorate --version)
# Packages come only from the lock files, and the locked setuptools builds the project.
PIP_LOCKED = $(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes
# Twice quiet, since setuptools warns of every editable installation.
PIP_PROJECT := $(BIN)/python -m pip install --quiet --quiet --disable-pip-version-check --no-index --no-deps \
	--no-build-isolation --editable .
PIP_WHEEL := $(BIN)/python -m pip wheel --quiet --disable-pip-version-check --no-index --no-deps --no-build-isolation
UV_COMPILE := $(BIN)/uv pip compile --quiet --universal --python-version 3.14 --generate-hashes --no-header \
	--no-emit-index-url --no-annotate

# Tests start many processes, and each worker imports all tests. Without bytecode files they would compile everything
# anew.
export PYTHONDONTWRITEBYTECODE :=

# Workers run whole files, the longest first (tests/parts.py). There are more workers than CPUs, since tests of
# real processes often wait. The quick tests rarely do.
SPARE_WORKERS := 2
test: SPARE_WORKERS := 0
WORKERS = --dist loadfile --no-loadscope-reorder --max-worker-restart=0 \
	--tx $$(($$(getconf _NPROCESSORS_ONLN) + $(SPARE_WORKERS)))\*popen
PART ?= long
RECORDING = $(if $(filter 1,$(RECORD)),--record-durations)
ifeq ($(origin PART)$(filter test-long,$(MAKECMDGOALS)),command line)
$(error only make test-long takes PART)
endif
ifneq ($(and $(RECORDING),$(ARGS)),)
$(error RECORD=1 records whole files, so it takes no ARGS)
endif
LINUX_GOALS := $(filter test-all test-long test-fast wheel fast release install-test install-peers% install-faults \
	install-browser install-kubernetes install-kubelets,$(MAKECMDGOALS))
ifneq ($(and $(LINUX_GOALS),$(filter Darwin,$(shell uname 2>/dev/null))),)
$(error make $(LINUX_GOALS) needs Linux; run it in a container. On macOS, use make dev and make test)
endif
# With exec, a TERM to make reaches pytest. Sets have the same order in each run.
ON_SOURCES = exec env PYTHONHASHSEED=0 $(BIN)/python -m pytest
ON_WHEEL = exec env PYTHONHASHSEED=0 $(FAST)/bin/python -P tests/compiled.py
COMPILER := $(shell command -v "$(firstword $(CC) cc)")

# Tests run as users have Quorate: on the compiled wheel. One more worker runs on the sources what the wheel cannot.
ifneq ($(COMPILER),)
TESTED := $(FAST)/.installed
RUN_TESTS = $(ON_WHEEL) $(WORKERS) --tx popen//python=$(BIN)/python
else
TESTED := install-dev
RUN_TESTS = echo 'make: no C compiler, so the tests run on the sources alone; install gcc to test the wheel, too'; \
	$(ON_SOURCES) $(WORKERS)
endif

help:
	@sed -n '3,/^$$/s/^# \{0,1\}//p' Makefile

dev: install
	@$(BIN)/quorate dev $(or $(ARGS),--groups 16)

tell-time:
	@echo 'make: on two CPUs, installing and compiling take 4 to 7 minutes, and the tests 10 to 25'

# `install-test` prepares `test` and `test-all`, and may run with --jobs.
ifdef ARGS
install-test: install-dev
test: install-dev
	$(ON_SOURCES) $(ARGS)
else
install-test: $(TESTED)
test: $(VENV)/.installed-test
	$(ON_SOURCES) $(WORKERS) --part=quick $(RECORDING)
endif

test-all: tell-time $(TESTED)
	$(RUN_TESTS) --part=all $(RECORDING) $(ARGS)

# With another seed than `make test-all`, three times as many seeds, and the reason of each skip.
test-long: export QUORATE_TEST_SEED ?= 1
test-long: export QUORATE_TEST_TIMES ?= 3
test-long: export PATH := $(PATH):$(abspath $(VENV))/kubernetes/bin
test-long: $(TESTED) install-docs
	$(RUN_TESTS) -rfEs --part='$(PART)' $(RECORDING) $(ARGS)

# For production: `pip install` takes it on any Linux with the same version of Python. With PGO=1 gcc compiles it twice,
# the second time by a profile of the first.
wheel: $(WHEEL)
	@ls dist/quorate-*.whl

client-wheel: install
	rm -f dist/quorate_client-*.whl
	$(PIP_WHEEL) --wheel-dir dist ops/deploy/quorate-client/
	@ls dist/quorate_client-*.whl

# A separate installation, so that .venv keeps running the sources.
fast: $(FAST)/.installed
	@echo 'use it like .venv: $(FAST)/bin/quorate dev --groups 16'

test-fast: $(FAST)/.installed
	$(ON_WHEEL) $(or $(ARGS),$(WORKERS) --part=all)

# The check for macOS leaves out the programs that say that they need Linux.
lint: install-dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check --quiet .
	$(BIN)/python -m docs.tools.links
	$(BIN)/mypy --platform linux
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin --follow-imports=silent \
		--exclude 'bench/(load|verify/processes)/'
	$(BIN)/mypy --platform linux $(wildcard examples/*.py)
	$(BIN)/mypy --platform linux --follow-imports=silent -p docs.tools

generated: install-dev
	$(BIN)/python -m quorate.ops.generators
	$(BIN)/python -m tests.docs.protocol_vectors

# Sphinx would keep the pages that are gone.
docs: install-docs
	rm -rf site
	$(BIN)/python -m docs.tools.website site
	@ls site/index.html

docs-serve: docs
	exec $(BIN)/python -m http.server --bind 127.0.0.1 --directory site $(or $(PORT),8000)

screenshot: install-dev
	$(BIN)/python -m docs.tools.screenshot

# The source archive is the whole commit: the one that setuptools makes lacks the links that compiling needs, the
# lock files and the other clients. The checksums come last, so only a release that passed its checks has them.
release: install-dev
	@changed=$$(git status --porcelain) && test -z "$$changed" || \
		{ echo "make: a release needs a git clone without changes; commit or remove them" >&2; exit 1; }
	rm -rf $(RELEASE_DIR) router/languages/java/target
	mvn --quiet --batch-mode --file router/languages/java package
	$(MAKE) wheel docs
	$(MAKE) client-wheel
	mkdir $(RELEASE_DIR)
	cp dist/quorate*.whl router/languages/java/target/quorate-*.jar $(RELEASE_DIR)
	git archive --prefix=quorate-$(RELEASE_VERSION)/ --add-file=quorate.egg-info/PKG-INFO \
		--output=$(RELEASE_DIR)/quorate-$(RELEASE_VERSION).tar.gz HEAD
	tar --create --gzip --owner=0 --group=0 --file=$(RELEASE_DIR)/quorate-site-$(RELEASE_VERSION).tar.gz site
	$(BIN)/python -m tests.packaging.release $(RELEASE_DIR)
	cd $(RELEASE_DIR) && sha256sum quorate* >SHA256SUMS
	@ls $(RELEASE_DIR)/*

install: $(VENV)/.installed
install-docs: $(VENV)/.installed-docs
install-dev: $(VENV)/.installed-dev

$(BIN)/python:
	@test -n "$(PYTHON)" || { echo "make: no Python 3.14 or newer among: $(CANDIDATES)" >&2; exit 1; }
	@$(PYTHON) -I shards/runtime/process/interpreter.py || echo "make: this Python lacks optimizations or headers," \
		"or is too new for a node; docs/start/install.md says which one to use"
	$(PYTHON) -m venv $(VENV)

$(VENV)/.installed: requirements/pip.lock requirements/install.lock pyproject.toml primitives/version.py \
		| $(BIN)/python
	$(PIP_LOCKED) -r requirements/pip.lock
	$(PIP_LOCKED) -r requirements/install.lock
	$(PIP_PROJECT)
	@touch $@

$(VENV)/.installed-test: requirements/test.lock $(VENV)/.installed
	$(PIP_LOCKED) -r requirements/test.lock
	@touch $@

$(VENV)/.installed-dev: requirements/dev.lock $(VENV)/.installed-test
	$(PIP_LOCKED) -r requirements/dev.lock
	@touch $@

$(VENV)/.installed-docs: requirements/docs.lock $(VENV)/.installed
	$(PIP_LOCKED) -r requirements/docs.lock
	@touch $@

$(WHEEL): $(SOURCES) setup.py pyproject.toml | $(VENV)/.installed-dev
	@test -n "$(COMPILER)" || { echo "make: no C compiler: install gcc, or set CC" >&2; exit 1; }
	rm -rf build dist
	QUORATE_COMPILE=1 QUORATE_PGO=$(PGO) $(PIP_WHEEL) --wheel-dir build .
	$(BIN)/python -m auditwheel repair --patcher none --wheel-dir dist build/quorate-*.whl
	@touch $@

# A copy takes a tenth of the time of another installation. Scripts name the interpreter that runs them.
$(FAST)/.dependencies: $(VENV)/.installed-dev
	rm -rf $(FAST)
	cp -pPR $(VENV) $(FAST)
	sed -i 's|/$(VENV)\b|/$(FAST)|g' $$(grep --recursive --files-with-matches --binary-files=without-match \
		'/$(VENV)\b' $(FAST)/bin $(FAST)/pyvenv.cfg)
	rm $(FAST)/.installed*
	@touch $@

$(FAST)/.installed: $(WHEEL) $(FAST)/.dependencies
	$(FAST)/bin/python -m pip install --quiet --disable-pip-version-check --no-index --no-deps --force-reinstall \
		dist/quorate-*.whl
	@touch $@

# For `quorate bench` and `python -m quorate.bench.budget`: histograms, plots and a profiler.
install-bench: install
	$(PIP_LOCKED) -r requirements/bench.lock

# The systems that `quorate bench` compares with: clients, load generators and, as root, servers.
# install-peers-fast puts them beside the compiled core.
install-peers: install-bench
install-peers-fast: $(FAST)/.installed
install-peers-fast: private VENV := $(FAST)
install-peers install-peers-fast:
	$(PIP_LOCKED) -r requirements/peers.lock
	bench/load/peers/install.sh $(VENV)

# For slow and failing syncs in `python -m quorate.bench.processes`. Needs gcc, pkg-config and libfuse3-dev.
install-faults: install-dev
	$(PIP_LOCKED) -r requirements/faults.lock

# For the dashboard's tests and `make screenshot`. Needs root, on Debian.
install-browser:
	apt-get update --quiet --quiet
	DEBIAN_FRONTEND=noninteractive apt-get install --quiet --quiet --yes --no-install-recommends chromium chromium-driver

# For `make test-long PART=kubernetes`: Kubernetes' servers, etcd, kubectl and helm. Needs micromamba.
install-kubernetes: | $(BIN)/python
	micromamba create --quiet --yes --prefix "$(abspath $(VENV))/kubernetes" --override-channels --channel conda-forge \
		kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd

# The same, and real kubelets with their container runtime, unpacked in .venv. Needs root, on Debian 12.
install-kubelets: install-kubernetes
	micromamba install --quiet --yes --prefix "$(abspath $(VENV))/kubernetes" --override-channels --channel conda-forge \
		kubernetes-node=1.34 coredns
	tests/kubernetes/cluster.sh install

# Updates the lock files. Needs uv in the virtual environment.
lock: | $(BIN)/python
	echo pip | $(UV_COMPILE) $(UPGRADE) - -o requirements/pip.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) pyproject.toml - -o requirements/install.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra dev -c requirements/install.lock pyproject.toml - \
		-o requirements/dev.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra postgres -c requirements/dev.lock pyproject.toml - \
		-o requirements/image.lock
	printf 'setuptools>=77\nmypy\n' | $(UV_COMPILE) $(UPGRADE) -c requirements/dev.lock - -o requirements/compile.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra dev --extra fuzz -c requirements/dev.lock \
		pyproject.toml - -o requirements/fuzz.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra faults -c requirements/install.lock pyproject.toml - \
		-o requirements/faults.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra bench -c requirements/dev.lock pyproject.toml - \
		-o requirements/bench.lock
	printf 'setuptools>=77\nwheel\n' | $(UV_COMPILE) $(UPGRADE) --extra peers -c requirements/dev.lock pyproject.toml - \
		-o requirements/peers.lock
	printf 'hypothesis\npytest\npytest-trio\npytest-xdist\n' | $(UV_COMPILE) $(UPGRADE) -c requirements/dev.lock - \
		-o requirements/test.lock
	printf 'sphinx\nmyst-parser\nfuro\n' | $(UV_COMPILE) $(UPGRADE) -c requirements/dev.lock - -o requirements/docs.lock

clean:
	rm -rf $(VENV) $(FAST) build dist site *.egg-info .pytest_cache .mypy_cache .ruff_cache .hypothesis
