# The image contains the program, the libraries and certificate authorities that it needs, and a few tools.
#   docker build -f cluster/Dockerfile -t rollcall .     compiles the program, as `docker compose up` does if it finds no image
#   ./scripts/image                                      takes the program that was built on this machine
# Both images must be of the same release of Debian, because the program is linked in one and gets its libraries from the other.
ARG BUILDER=rust:1.100-bookworm
ARG BASE=debian:bookworm-slim

FROM ${BUILDER} AS program
WORKDIR /source
COPY . .
# For `rollcall --version`.
ARG ROLLCALL_COMMIT
# The context of ./scripts/image has the program already. One stage serves both ways, because Docker without BuildKit skips no stage.
# A static program needs no libraries.
RUN { [ -f rollcall ] || bash cluster/compile; } \
    && ldd rollcall 2>/dev/null | sed -nE 's|^[^/]*(/[^ ]+) \(0x.*|\1|p' >libraries

FROM ${BASE} AS system
RUN [ -e /etc/ssl/certs/ca-certificates.crt ] \
    || { apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -r /var/lib/apt/lists; }
# Copies each tool and library with all libraries that it needs. glibc loads those that resolve names only when a program needs them.
# The tools are for operators.
ARG TOOLS="/bin/sh /bin/cat /bin/id /bin/ls /bin/mv /bin/rm /bin/sleep /bin/sort"
RUN mkdir /image && for file in $TOOLS /usr/lib/*/libstdc++.so.6 /lib/*/libnss_dns.so.2 /lib/*/libnss_files.so.2; do \
      cp -L --parents -t /image "$file" $(ldd "$file" | grep -o '/[^ ]*') || exit 1; \
    done
COPY --from=program /source/libraries /libraries
RUN xargs -r cp -L --parents -t /image </libraries
# A new volume gets the owner of the directory at which it is mounted.
RUN install -D -m 0644 -t /image/etc/ssl/certs /etc/ssl/certs/ca-certificates.crt \
    && echo 'hosts: files dns' >/image/etc/nsswitch.conf \
    && printf '%s\n' root:x:0:0::/:/bin/sh rollcall:x:10001:10001::/data:/bin/sh >/image/etc/passwd \
    && printf '%s\n' root:x:0: rollcall:x:10001: >/image/etc/group \
    && install -d -m 1777 /image/tmp \
    && install -d -o 10001 -g 10001 -m 0700 /image/data /image/backups

FROM scratch
COPY --from=system /image /
COPY --from=program /source/rollcall /usr/local/bin/rollcall
# A number, so that Kubernetes can check that it is not root.
USER 10001:10001
VOLUME /data
EXPOSE 7900 7901
ENV PATH=/usr/local/bin:/bin ROLLCALL_DATA_DIR=/data
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=2 \
    CMD ["rollcall", "cluster", "wait", "--ready", "--timeout", "2s", "--endpoint", "127.0.0.1:7900"]
ENTRYPOINT ["rollcall"]
CMD ["serve"]
