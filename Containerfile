# The trimtab image: the static binary and CA certificates. It runs as an unprivileged user and supports a read-only
# root file system if /tmp is writable.
#
# To run it in a Kafka broker's container, copy it to a shared volume with `trimtab recover --copy-binary`.
#
#   docker build -f Containerfile -t trimtab .        or: podman build -t trimtab .

FROM docker.io/library/rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends musl-tools
WORKDIR /src
COPY . .
# The caches belong to the builder and stay out of the image.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    deploy/build-static /out/trimtab && mkdir /out/state

# No shell, no package manager.
FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /out/trimtab /usr/local/bin/trimtab
COPY --from=build --chown=10001:10001 /out/state /var/lib/trimtab
USER 10001:10001
ENV HOME=/var/lib/trimtab
WORKDIR /var/lib/trimtab
# audit records and the embedded state
VOLUME /var/lib/trimtab
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/trimtab"]
CMD ["run"]
