# The image of a node: one static binary and root certificates. From the tree's root:
#
#   docker build -f deploy/Dockerfile -t fanfold:local .
#
# `serve --secure` makes a secured broker: README.md beside this file has the
# whole command. It is not the default, which containers rely on.
#
# It runs as user 65532, needs no capability, writes only below /data, and works
# with a read-only root file system.

FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=
RUN CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=${VERSION}" -o /out/fanfold ./cmd/fanfold
# A volume that is new takes its owner from the directory that it covers.
RUN mkdir -m 0750 /out/data /out/secrets

FROM scratch
COPY --from=build /out/fanfold /fanfold
# For the keys of an identity provider at an https address.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build --chown=65532:65532 /out/data /data
COPY --from=build --chown=65532:65532 /out/secrets /secrets
USER 65532:65532
# In a container only its own network reaches these addresses; publish what
# clients need, and 9093 (peers) to no one but the other nodes.
ENV FANFOLD_LOG_DIRS=/data \
    FANFOLD_LISTENERS=0.0.0.0:9092 \
    FANFOLD_HTTP_LISTEN=0.0.0.0:9094
VOLUME /data
EXPOSE 9092 9093 9094
# Unhealthy is a node that does not serve: it starts, or waits for its cluster.
# Docker restarts nothing for that; what does, should ask `health --live`.
HEALTHCHECK --interval=5s --timeout=4s --start-period=60s --retries=3 CMD ["/fanfold", "health"]
# SIGTERM hands all leaderships over before it stops: give it the time.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/fanfold"]
CMD ["serve"]
