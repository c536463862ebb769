# docker build -f packaging/Dockerfile --build-arg SOURCE_COMMIT=$(git rev-parse HEAD) -t ringlane .
# Add `--target redis` for the image that replaces Redis's.
FROM docker.io/library/rust:1.100-slim-bookworm AS build
# Building liburing needs git and make, and the licence notices need Python. The image gets its root certificates from this stage.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3
WORKDIR /source
COPY . .
ENV CARGO_PROFILE_RELEASE_LTO=fat
# The build context has no .git, so this argument gives the commit that `ringlane --version` shows.
ARG SOURCE_COMMIT
RUN cargo build --release --locked -p ringlane
RUN python3 packaging/notices.py >target/notices && packaging/root target/release/ringlane target/notices /root-of-image
RUN packaging/redis-root /root-of-image /root-of-redis-image

# image.py also reads the stages below, to write the same images without a daemon.

# This stage has the settings of Redis's official image. It starts as root, and the entry point changes the user.
FROM scratch AS redis
COPY --from=build /root-of-redis-image /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ENV container=oci
ENV RINGLANE_DEFAULTS=redis-image
WORKDIR /data
VOLUME /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# The last stage is the default.
FROM scratch AS standard
COPY --from=build /root-of-image /
ENV PATH=/usr/bin
ENV container=oci
ENV RINGLANE_CONFIG=/etc/ringlane/ringlane.toml
USER 65532:65532
WORKDIR /data
EXPOSE 6379 7379 8379 16379
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["/usr/bin/ringlane", "ping"]
ENTRYPOINT ["/usr/bin/ringlane"]
