services:
  web:
    image: "${IMAGE:-nginx}:${TAG-latest}"
    container_name: ${NAME:?needed}-${OTHER?also needed}
    command: ["${UNSET}", "$UNSET2", "$${ESCAPED}", "$$", "${EMPTY:-was empty}", "${EMPTY-kept empty}",
      "${SET:+replaced}", "${SET+replaced}", "${EMPTY:+no}", "${EMPTY+yes}", "${UNSET:+no}",
      "${UNSET:-${ALSO:-nested ${SET}}}", "${UNSET:-a:-b}", "${SET}${SET}", "x$SET.y", "${UNSET:-$SET}"]
    labels:
      a.b: "${SET}"
      "${SET}": not interpolated
    tty: "${TTY}"
    privileged: "${PRIV:-false}"
    scale: ${SCALE:-1}
    init: ${INIT:-true}
    oom_score_adj: ${OOM:-100}
    mem_limit: ${MEM:-64m}
    stop_grace_period: ${GRACE:-1m30s}
    ports: ["${HOST_PORT:-8080}:${PORT:-80}"]
    healthcheck: {test: ["CMD", "true"], retries: "${RETRIES:-3}", disable: "${OFF:-no}"}
    ulimits: {nofile: {soft: "${SOFT:-1024}", hard: "${HARD:-2048}"}, nproc: "${NPROC:-12}"}
    cpus: "${CPUS:-1.5}"
