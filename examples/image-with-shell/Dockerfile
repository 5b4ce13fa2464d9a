# The agent with a shell, curl, wget and jq, for health checks and set-up scripts that run in its container.
ARG BASE_IMAGE=docker.io/library/debian:trixie-slim
ARG CONCORD_IMAGE=concord:0.1.0
FROM ${CONCORD_IMAGE} AS concord

FROM ${BASE_IMAGE}
RUN set -eu; \
    apt-get update; \
    apt-get install --yes --no-install-recommends ca-certificates curl jq wget; \
    rm -rf /var/lib/apt/lists/*; \
    groupadd --gid 65532 consul; \
    useradd --uid 65532 --gid consul consul; \
    install -d -o consul -g consul /consul/data /consul/config; \
    printf '#!/bin/sh\nexec consul docker-entrypoint "$@"\n' > /usr/local/bin/docker-entrypoint.sh; \
    chmod 755 /usr/local/bin/docker-entrypoint.sh
COPY --from=concord /bin/consul /usr/bin/
VOLUME /consul/data
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8502 8600 8600/udp
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["agent", "-dev", "-client", "0.0.0.0"]
