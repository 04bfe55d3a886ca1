FROM sampan-offline-base
ARG SUITE
RUN echo "deb http://deb.debian.org/debian $SUITE main" >/etc/apt/sources.list.d/suite.list \
 && apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq mosquitto \
 && rm -rf /var/lib/apt/lists/*
