# One image with both programs: `consul` (agent and command line) and `consul-operator`. It follows the conventions of Consul's
# official image: `docker run IMAGE` starts a development server, `docker run IMAGE agent -server ...` a production one.
#
# `docker build -t concord:0.1.0 .` compiles both from source, for the architecture of the builder. `cargo xtask image` builds
# them outside of the container instead, with its cache, and uses the last stage of this file.
ARG RUST_IMAGE=docker.io/library/rust:1.95-slim-trixie
FROM ${RUST_IMAGE} AS build
WORKDIR /concord
COPY . .
# With --target, the static linking applies to the programs and not to build scripts and macros, which cannot be static.
RUN set -eu; \
    target=$(rustc -vV | sed -n 's/^host: //p'); \
    export RUSTFLAGS="-C target-feature=+crt-static --remap-path-prefix=$CARGO_HOME=/cargo"; \
    cargo build --locked --target "$target" --release --package agent --bins; \
    cargo build --locked --target "$target" --profile small --package operator --bins; \
    mkdir -p /dist/folders/data /dist/folders/config; \
    cat /usr/share/ca-certificates/mozilla/*.crt > /dist/ca-certificates.crt; \
    cp "target/$target/release/consul" "target/$target/small/consul-operator" /dist/

FROM scratch
COPY --from=build /dist/consul /dist/consul-operator /bin/
# Mozilla's public CA certificates, for S3, OIDC providers, the APIs of clouds and HTTPS checks.
COPY --from=build /dist/ca-certificates.crt /etc/ssl/certs/
# Empty data and configuration folders.
COPY --from=build --chown=65532:65532 /dist/folders/ /consul/
# An empty /tmp, for command lines with -data-dir=/tmp/consul.
COPY --from=build --chown=65532:65532 /dist/folders/data/ /tmp/
ENV PATH=/bin
VOLUME /consul/data
# RPC, gossip (LAN, WAN), HTTP, gRPC for proxies, DNS.
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8502 8600 8600/udp
# Gives the folders to user 65532 and runs the agent as that user. A container that is started as another user keeps it.
ENTRYPOINT ["/bin/consul", "docker-entrypoint"]
CMD ["agent", "-dev", "-client", "0.0.0.0"]
