/*
 * The topics and filters of the scenarios in which a publisher has many topics. A topic is
 * t/<client id of the publisher>/<owner>/<item>/<leaf> with numbers of a fixed width, so a prepared PUBLISH is changed in place.
 *
 * topics  Each subscriber has the filters of its own items. A publisher goes through the items of its subscribers, one
 *         subscriber after the other, and through each subscriber's items in a scattered order.
 * fleet   The publishers are devices, except the last tenth, which are connections of the backend. A device publishes on
 *         FLEET_ITEMS topics to subscriber 0, which has a wildcard for each. The backend sends commands to the devices
 *         in turn, and each device subscribes to its own.
 */
#ifndef TOPICS_H
#define TOPICS_H

#include "options.h"

#define TOPIC_TEXT_MAX 64
#define FLEET_ITEMS 5
/* The digits of the last level with --topics-each. */
#define ITEM_DIGITS 6

static inline bool has_many_topics(const struct options *o) {
  return o->scenario == SCENARIO_TOPICS || o->scenario == SCENARIO_FLEET;
}

/* Writes a publisher's first topic as a string. All its topics have this length. */
void topics_first(const struct options *o, uint32_t publisher, char *out);

/* Turns one of a publisher's topics, which ends before `end`, into that of its message `sequence`. */
void topics_change(const struct options *o, uint32_t publisher, uint64_t sequence, uint8_t *end);

/* The same for --topics-each, where only the last level changes. */
void topics_change_item(const struct options *o, uint64_t sequence, uint8_t *end);

/* The index of the client that must get this message. The subscribers come first, and then the publishers. */
uint32_t topics_receiver(const struct options *o, uint32_t publisher, uint64_t sequence);

/* Whether one client gets all messages of the publisher. Otherwise each of its receivers hears no other publisher. */
bool topics_has_one_receiver(const struct options *o, uint32_t publisher);

uint32_t topics_filter_count(const struct options *o, uint32_t client);
void topics_filter(const struct options *o, uint32_t client, uint32_t number, char *out);

#endif
