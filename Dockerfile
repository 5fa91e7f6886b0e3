# docker build -t muster .
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Files that .dockerignore omits must not count as changes, or the version would end in +dirty.
RUN if [ -d .git ]; then git ls-files -z --deleted | git update-index -z --assume-unchanged --stdin; fi
# The build runs on the builder's platform and cross-compiles.
ARG TARGETARCH
ENV GOARCH=$TARGETARCH
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /muster ./cmd/muster && mkdir /data && mkdir -p -m 1777 /rootfs/tmp
RUN CGO_ENABLED=0 go -C ingress build -trimpath -ldflags '-s -w' -o /muster-ingress ./cmd/muster-ingress
RUN mkdir -p /rootfs/usr/share/doc/muster && cp LICENSE /rootfs/usr/share/doc/muster/copyright \
    && packaging/notices.sh >/rootfs/usr/share/doc/muster/THIRD_PARTY_NOTICES \
    && cp --parents /usr/share/doc/ca-certificates/copyright /rootfs

FROM scratch
# Upstreams with TLS and buckets are verified by the usual authorities.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /muster /muster-ingress /
COPY --from=build --chown=65532:65532 --chmod=0700 /data /data
# The licences, and /tmp for temporary files of restores and drills. Copying its parent keeps its mode.
COPY --from=build /rootfs/ /
USER 65532
ENTRYPOINT ["/muster"]
