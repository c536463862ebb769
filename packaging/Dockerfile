# docker build -f packaging/Dockerfile -t ringlane .
FROM docker.io/library/rust:1-slim-bookworm AS build
# Building liburing needs git and make. The image gets its root certificates from this stage.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
WORKDIR /source
COPY . .
ENV CARGO_PROFILE_RELEASE_LTO=fat
RUN cargo build --release --locked -p ringlane && packaging/root target/release/ringlane /root-of-image

# image.py also reads this stage, to write the same image without a daemon.
FROM scratch
COPY --from=build /root-of-image /
ENV PATH=/usr/bin
ENV RINGLANE_CONFIG=/etc/ringlane/ringlane.toml
USER 65532:65532
WORKDIR /data
EXPOSE 6379 7379 8379 16379
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["/usr/bin/ringlane", "ping"]
ENTRYPOINT ["/usr/bin/ringlane"]
