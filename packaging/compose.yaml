# A name server and a broker. Build or load the image as docs/containers.md says, then:
#
#   docker compose -f packaging/compose.yaml up --wait
#
# Clients on the host use the name server 127.0.0.1:9876, or the gRPC endpoint 127.0.0.1:8081.
# FERROMQ_ADVERTISE replaces 127.0.0.1 in the broker's address for these clients. The web console is at
# http://127.0.0.1:8180/.
#
# Clients in other containers join the network ferromq_default. They use the name server namesrv:19876, or the gRPC
# endpoint broker:8081.
#
# There is no authentication, so the ports are published on loopback only.
name: ferromq

x-server: &server
  image: ${FERROMQ_IMAGE:-ferromq:0.9.0}
  restart: unless-stopped
  stop_grace_period: 2m
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging: {driver: local}

services:
  namesrv:
    <<: *server
    command:
      - sh
      - -c
      - echo listenerPorts=containers:19876 >/tmp/namesrv.conf && exec sh mqnamesrv -c /tmp/namesrv.conf
    environment:
      # Log to standard error only.
      FERROMQ_LOG_FILE: ""
    ports: ["127.0.0.1:9876:9876"]
    volumes: ["namesrv:/home/rocketmq/namesrv"]
    healthcheck:
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/9876"]
      interval: 5s

  broker:
    <<: *server
    command:
      - sh
      - -c
      - printf %s "$$BROKER_CONF" >/tmp/broker.conf && exec sh mqbroker --enable-proxy -c /tmp/broker.conf
    environment:
      FERROMQ_LOG_FILE: ""
      NAMESRV_ADDR: namesrv:9876
      # The text of broker.conf. Write $$ for a dollar sign.
      BROKER_CONF: |
        brokerName=broker-a
        brokerIP1=${FERROMQ_ADVERTISE:-127.0.0.1}
        advertisedListeners=containers://broker:10911
        metricsExporterType=PROM
        consolePort=8180
        consoleBindAddress=0.0.0.0
        consoleAllowUnauthenticated=true
    ports:
      - 127.0.0.1:10911:10911
      - 127.0.0.1:10909:10909
      - 127.0.0.1:8081:8081
      - 127.0.0.1:8180:8180
    volumes: ["store:/home/rocketmq/store"]
    depends_on:
      namesrv: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:5557/ready"]
      interval: 5s
      # For the recovery of a large store.
      start_period: 10m

volumes:
  namesrv:
  store:
