services:
  text: {image: a, healthcheck: {test: curl -f http://localhost || exit 1, interval: 1m30s, timeout: 10s, retries: 3, start_period: 40s, start_interval: 500ms}}
  cmd: {image: a, healthcheck: {test: ["CMD", "curl", "-f"], interval: 0s, retries: 0}}
  shell: {image: a, healthcheck: {test: ["CMD-SHELL", "true"], interval: 90s, timeout: 1.5s}}
  none: {image: a, healthcheck: {test: ["NONE"]}}
  disabled: {image: a, healthcheck: {disable: true}}
  units: {image: a, healthcheck: {test: "x", interval: 2h, timeout: 100us, start_period: 1h1m1s, start_interval: 1500ms}}
