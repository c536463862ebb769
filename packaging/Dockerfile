# docker build -f packaging/Dockerfile --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) -t ringlane .
FROM docker.io/library/rust:1-slim-bookworm AS build
# Building liburing needs git and make, and the licence notices need Python. The image gets its root certificates from this stage.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3
WORKDIR /source
COPY . .
ENV CARGO_PROFILE_RELEASE_LTO=fat
# The build context has no .git, so this argument gives the commit that `ringlane --version` shows.
ARG SOURCE_COMMIT
RUN cargo build --release --locked -p ringlane
RUN python3 packaging/notices.py >target/notices && packaging/root target/release/ringlane target/notices /root-of-image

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
