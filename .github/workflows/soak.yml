# Runs the parts of `make soak` (scripts/all_tests.py) each night. A hosted runner ends a job after six hours, so
# each part is a job of its own, and the tests are divided into slices. Keep the two lists of parts equal.
name: Soak

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: soak

jobs:
  soak:
    name: ${{ matrix.part }} ${{ matrix.version }} ${{ matrix.slice }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        include:
          - { part: tests, slice: 1/6 }
          - { part: tests, slice: 2/6 }
          - { part: tests, slice: 3/6 }
          - { part: tests, slice: 4/6 }
          - { part: tests, slice: 5/6 }
          - { part: tests, slice: 6/6 }
          - { part: postgres, version: "17", slice: 1/2 }
          - { part: postgres, version: "17", slice: 2/2 }
          - { part: postgres, version: "18", slice: 1/2 }
          - { part: postgres, version: "18", slice: 2/2 }
          - { part: postgres, version: "19", slice: 1/2 }
          - { part: postgres, version: "19", slice: 2/2 }
          - { part: mariadb, version: "11", slice: 1/1 }
          - { part: mysql, version: "8.0", slice: 1/1 }
          - { part: mysql, version: "8.4", slice: 1/1 }
          - { part: torture-mysql, version: "8.0" }
          - { part: torture-mysql, version: "8.4" }
          - { part: torture }
          - { part: console }
          - { part: aws }
          - { part: fuzz }
    # The tests need Debian and root. They make namespaces, control groups and loop devices, and /var/tmp must
    # be a real disk.
    container:
      image: rust:1-bookworm
      options: --privileged --init --cgroupns=host
      volumes: ["/dev:/dev", "/mnt/trine:/var/tmp"]
    env:
      PART: ${{ matrix.part }}
      VERSION: ${{ matrix.version }}
      SLICE: ${{ matrix.slice }}
      TRINE_SIM_SEEDS: "1000"
      CARGO_INCREMENTAL: "0"
      CARGO_TARGET_DIR: /var/tmp/target
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - if: matrix.part == 'aws'
        uses: hashicorp/setup-terraform@v3
        with:
          terraform_wrapper: false
      - name: Prepare
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          chmod 1777 /var/tmp
          apt-get update
          apt-get install -y --no-install-recommends iproute2 python3-pip python3-venv
      - name: Run
        shell: bash
        run: |
          tests() { bash scripts/test-tier.sh soak --partition "hash:$SLICE" "$@"; }
          scenarios() { tests -E "binary(faults) and not test(/versions::/) and $1"; }
          case $PART in
            tests) tests ;;
            postgres)
              PATH=$PATH:/var/cache/trine-postgresql-$VERSION/bin
              scenarios 'not test(/mariadb|mysql|volume|redis/)' ;;
            mariadb)
              PATH=/var/cache/trine-mariadb-$VERSION/bin:$PATH
              scenarios 'test(/mariadb/)' ;;
            mysql)
              export TRINE_TEST_MYSQL=/var/cache/trine-mysql-$VERSION
              scenarios 'test(/mysql/)' ;;
            torture-mysql)
              bash scripts/mysql-for-tests.sh "$VERSION"
              TRINE_TEST_MYSQL=/var/cache/trine-mysql-$VERSION make torture ENGINE=mysql "SEED=$RANDOM" ;;
            torture)
              failed=0
              for engine in postgres mariadb mysql redis; do
                make torture "ENGINE=$engine" "SEED=$RANDOM" || failed=1
              done
              exit "$failed" ;;
            console) bash scripts/console.sh --test ;;
            aws) make test-aws ;;
            fuzz) make fuzz ;;
            *) echo "error: there is no part $PART" >&2; exit 2 ;;
          esac
