#include "churn.h"

#include <stdio.h>

#include "base.h"

void churn_send_due(struct churn *churn, uint64_t now_ns) {
  struct client *client = &churn->client;
  const struct options *o = client->loop->options;
  uint64_t due = (uint64_t)((double)(now_ns - churn->start_ns) * o->churn / (double)NANOSECONDS);
  for (; churn->changes < due && client->state == CLIENT_READY; churn->changes++) {
    char filter[64];
    uint8_t packet[sizeof filter + 16];
    bool leaves = churn->changes % 2 == 1;
    uint32_t number = (uint32_t)(churn->changes / 2) - (leaves ? CHURN_FILTERS : 0);
    uint16_t id = (uint16_t)(churn->changes % 65535 + 1);
    snprintf(filter, sizeof filter, "t/churn/%08x/%08x/+", o->run_id, number);
    if (leaves) client_write(client, packet, mqtt_put_unsubscribe(packet, client->version, id, filter));
    else client_subscribe(client, id, filter, o->subscriber_qos);
  }
}
