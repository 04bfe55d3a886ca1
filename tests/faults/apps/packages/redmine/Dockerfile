FROM sampan-offline-base
ARG SUITE
RUN echo "deb http://deb.debian.org/debian $SUITE main" >/etc/apt/sources.list.d/suite.list \
 && apt-get update -qq \
 && echo 'redmine redmine/instances/default/dbconfig-install boolean false' | debconf-set-selections \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq dbconfig-no-thanks redmine-pgsql redmine puma \
 && rm -rf /var/lib/apt/lists/*
