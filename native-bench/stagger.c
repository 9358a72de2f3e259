#include "stagger.h"

#include <stdio.h>
#include <stdlib.h>

#include "fleet.h"

/* A prime keeps the ids of neighbours different when a broker deals its clients out to threads or nodes. */
#define GROUPS 31
#define TOPIC_FORMAT "stagger/%08x/%u"

static uint32_t answers;

static void on_publish(struct client *client, const struct mqtt_publish *publish) {
  (void)client, (void)publish;
  answers++;
}

static void on_acked(struct client *client, enum mqtt_type type, uint16_t id, uint8_t reason) {
  (void)client, (void)type, (void)id, (void)reason;
  answers++;
}

static void on_suback(struct client *client, uint16_t id, const uint8_t *codes, size_t count) {
  (void)client, (void)id, (void)codes, (void)count;
  answers++;
}

static const struct client_handler handler = {.publish = on_publish, .acked = on_acked, .suback = on_suback};

void stagger_packet_ids(struct client *publisher, struct client *subscribers, uint32_t count) {
  struct loop *loop = publisher->loop;
  const struct client_handler *scenario_handler = loop->handler;
  loop->handler = &handler;
  char topic[64];
  uint32_t deliveries = 0, sent = 0;
  for (uint32_t i = 0; i < count; i++) {
    snprintf(topic, sizeof topic, TOPIC_FORMAT, loop->options->run_id, i % GROUPS);
    client_subscribe(&subscribers[i], 1, topic, 1);
    deliveries += i % GROUPS;
  }
  fleet_await(loop, &answers, count, "subscribe");
  for (uint32_t group = 0; group < GROUPS && group < count; group++) {
    snprintf(topic, sizeof topic, TOPIC_FORMAT, loop->options->run_id, group);
    struct mqtt_template packet = mqtt_publish_template(publisher->version, topic, 1, false, 0, 1);
    for (uint32_t i = 0; i < group; i++) {
      put16(packet.bytes + packet.id_offset, ++sent);
      client_write(publisher, packet.bytes, packet.length);
    }
    free(packet.bytes);
  }
  fleet_await(loop, &answers, count + sent + deliveries, "stagger the packet ids");
  loop->handler = scenario_handler;
}
