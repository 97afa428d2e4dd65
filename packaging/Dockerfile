# An image for controllers and nodes. The context is a folder with the program: see docs/operate/kubernetes.md.
ARG BASE=docker.io/library/python:3.12-slim
FROM $BASE
USER 0
# PyTorch and SSH need a name for the user.
RUN echo 'tidegate:x:65532:65532::/tmp:/bin/sh' >>/etc/passwd && echo 'tidegate:x:65532:' >>/etc/group
COPY tidegate /usr/local/bin/tidegate
USER 65532:65532
EXPOSE 8770/tcp 8771/udp
ENTRYPOINT ["tidegate"]
