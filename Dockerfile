# A drop-in replacement for the Redis image: the same commands, arguments and health checks work.
#   docker run -v data:/data -p 127.0.0.1:6379:6379 larder
# Without LARDER_CONF_REQUIREPASS, the server accepts only clients from private networks.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -pgo=cmd/larder/release.pgo -trimpath -ldflags='-s -w' -o /larder ./cmd/larder

# The shell is for health checks and commands such as sh -c "redis-server --requirepass $PASSWORD".
FROM busybox:musl
COPY --from=build /larder /larder
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY deploy/entrypoint.sh /entrypoint.sh
RUN mkdir -p /usr/local/bin /data && chown 65532:65532 /data \
 && echo "redis:x:65532:65532::/data:/bin/sh" >> /etc/passwd && echo "redis:x:65532:" >> /etc/group \
 && for name in larder redis-server redis-cli valkey-server valkey-cli; do ln -s /larder /usr/local/bin/$name; done
# It holds unless an argument or a configuration file says otherwise: clients come from outside the container.
ENV LARDER_CONF_PROTECTED_MODE=private
# A server that is started by root gives its data folder to this user, and runs as that one. With --user, Docker starts it as another one.
ENV LARDER_USER=65532:65532
WORKDIR /data
VOLUME /data
EXPOSE 6379 9121
HEALTHCHECK --interval=10s --timeout=6s --start-period=60s CMD ["/larder", "health"]
ENTRYPOINT ["/bin/sh", "/entrypoint.sh"]
CMD []
