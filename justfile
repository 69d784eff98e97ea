# What CI runs.
ci:
    bash .ci/run

# The gate: every action against its real system.
test:
    tests/run

# The fast tests that need no server.
quick:
    tests/run --quick

# Volume, random kills and timing.
soak:
    tests/run --soak

# Older server releases, and mutants.
extended:
    tests/run --extended

# Formats, then lints.
lint:
    cargo fmt --all
    cargo clippy --workspace --all-targets --locked -- -D warnings

# Regenerates schemas/ from the types.
schemas:
    cargo run --locked -p trimtab -- schemas schemas

# Runs a seeded Pulsar cluster until Ctrl-D.
seeded:
    cargo run --locked -p trimtab-tests --bin rig -- seeded

# ZooKeeper over TLS. Not part of CI: the client's TLS brings a second cryptographic library, which takes minutes to build.
zk-tls:
    cargo test --locked -p trimtab-tests --features zk-tls --test services faults::auth:: -- --ignored

# Injects every fault into every call of an orphan scan of the whole captured tree. CI covers part of the tree, because this takes minutes.
orphans-long:
    cargo test --release --locked -p trimtab-tests --features long --test targets orphans::faults:: -- --nocapture

# Checks the protocol model with two decisions and every fault for each action. Not part of CI: it takes minutes and gigabytes.
model-long:
    cargo test --locked -p trimtab-model --features long -- --nocapture --test-threads=1

# Injects bugs that the simulation must detect.
mutants:
    cargo test --locked --workspace --features trimtab-simulation/mutants --test mutants
