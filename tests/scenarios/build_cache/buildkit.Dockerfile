# Every kind of step that has a key in BuildKit's caches. The context is that of ../build/context.sh.
FROM busybox AS base
ARG VERSION=1 UNSET
ENV PLACE=/srv VERSION_TWO="<2> & 3"
WORKDIR /srv
COPY . all
COPY f d/ ./
COPY d/* f* nothing* /wild/
COPY *d*/ /wild-directories/
COPY --chown=7:root --chmod=0640 f /owned
COPY --chown=nobody:nogroup --chmod=u=rwX,go= d f d/. /named/.
ADD f .
RUN echo "$VERSION <&>" >version && mkdir /out && cp version /out
RUN ["/bin/touch", "/exec form"]

FROM scratch AS files
COPY --from=base /out/version /srv/all/f /

FROM base
ENV PLACE=/other
ARG VERSION=2
USER nobody
WORKDIR sub/../relative
USER 0:0
COPY --from=files / /files
COPY --link f /linked
COPY --link --from=base /out /linked-too
COPY <<ONE <<TWO /heredocs/
one
ONE
two
TWO
RUN <<SCRIPT
#!/bin/sh
touch /script
SCRIPT
RUN --network=none <<TEXT
touch /text
TEXT
RUN --mount=type=cache,target=/cache --mount=type=cache,target=/locked,sharing=locked,id=x \
    --mount=type=cache,target=/owned-cache,uid=5,mode=700 --mount=type=tmpfs,target=/memory,size=1m touch /caches
RUN --mount=target=/context --mount=source=f,target=/f --mount=from=files,source=version,target=/version,rw touch /binds
RUN --mount=source=d,target=/d touch /directory
RUN --mount=type=secret,id=file --mount=type=secret,id=variable,env=TOKEN --mount=type=ssh touch /secrets
COPY d/*/s /one-match/
