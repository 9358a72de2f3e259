/* The command line. */
#ifndef OPTIONS_H
#define OPTIONS_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>

enum scenario {
  SCENARIO_FAN_OUT,
  SCENARIO_FAN_IN,
  SCENARIO_PAIRS,
  SCENARIO_SHARED,
  SCENARIO_PERSISTENT,
  SCENARIO_TOPICS,
  SCENARIO_FLEET,
  SCENARIO_CONNECT,
  SCENARIO_IDLE,
  SCENARIO_SUBSCRIBE,
  SCENARIO_RETAINED,
  SCENARIO_BROADCAST,
};

enum window_by { WINDOW_BY_ACKS = 1, WINDOW_BY_DELIVERIES = 2, WINDOW_BY_BOTH = 3 };

#define NUMBERS_MAX 8

struct numbers {
  int count, items[NUMBERS_MAX];
};

struct options {
  enum scenario scenario;
  const char *scenario_name;
  const char *host, *ws_path, *user, *password;
  const char *server_name; /* the host, unless it is an address */
  struct in_addr address;
  int version, qos, subscriber_qos;
  struct numbers ports, pids, subscriber_ports; /* of the broker, or of its nodes */
  bool tls, websocket, ws_batch, human, by_thread, ordered, once, keep, persistent_subscribers, persistent_publishers;
  bool retain, properties, expiry, aliases, publisher_aliases, offline;
  const char *suffix; /* the end of each topic; may be empty */
  uint32_t publishers, subscribers, connections, window, payload, sources, connect_burst, keep_alive_s;
  uint32_t filters, filters_per_packet, wild_percent, retained, prime, topics, topics_each, slow_percent, segment;
  enum window_by window_by;
  double rate, churn, warmup_s, seconds, drain_s, settle_s, stall_s;
  uint32_t run_id;
};

#define PAYLOAD_BYTES_MIN 24
#define PAYLOAD_BYTES_MAX (16 << 20)

/* Parses and checks; exits with a one-line error, or after --help. */
void options_parse(struct options *options, int count, char **arguments);

#endif
