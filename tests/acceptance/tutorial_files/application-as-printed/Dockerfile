FROM ubuntu:14.04
MAINTAINER Harbour office <office@example.com>

# as the page breaks it
ENV DEBIAN_FRONTEND noninteractive

RUN apt-get -qq update --fix-missing

RUN apt-get -qq install python3  python-dev python-virtualenv
python3-pip --assume-yes
RUN sudo apt-get install build-essential autoconf libtool libssl-dev libffi-dev --assume-yes

# each is over with its own shell: none of these is there in the container
RUN export LC_ALL=en_US.UTF-8
RUN export LANG=en_US.UTF-8
RUN export LANGUAGE=en_US.UTF-8

COPY cloud-native-app/ /app/

RUN mkdir -p /venv/
RUN virtualenv /venv/ --python=python3

RUN /venv/bin/pip3 install -r /app/requirements.txt

EXPOSE 5000

CMD cd /app/ && /venv/bin/python app.py
