ARG SUITE=bookworm
FROM mosquitto-packages:$SUITE
COPY mosquitto.conf /
RUN install -d -o mosquitto /mosquitto/data
CMD ["mosquitto", "-c", "/mosquitto.conf"]
