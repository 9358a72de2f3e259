#include "topics.h"

#include <stdio.h>

#include "client.h"

/* The offsets of the numbers from the end of a topic, and their digits. */
enum { OWNER_AT = -20, ITEM_AT = -14, LEAF_AT = -8, NUMBER_DIGITS = 5, LEAF_DIGITS = 8 };

/* A prime above the most items of a subscriber, so that its multiples visit all of them. */
#define STRIDE 1000003ull

struct place {
  uint32_t owner, item;
};

static uint32_t devices(const struct options *o) {
  return o->publishers - o->publishers / 10;
}

static bool is_device(const struct options *o, uint32_t publisher) {
  return o->scenario == SCENARIO_FLEET && publisher < devices(o);
}

static struct place place_of(const struct options *o, uint32_t publisher, uint64_t sequence) {
  if (is_device(o, publisher)) return (struct place){publisher, (uint32_t)(sequence % FLEET_ITEMS)};
  if (o->scenario == SCENARIO_FLEET) {
    uint32_t each = devices(o) / (o->publishers - devices(o));
    return (struct place){(publisher - devices(o)) * each + (uint32_t)(sequence % each), FLEET_ITEMS};
  }
  uint32_t items = o->topics / o->subscribers, each = o->subscribers / o->publishers;
  return (struct place){publisher * each + (uint32_t)(sequence / items % each), (uint32_t)(sequence % items * STRIDE % items)};
}

static void put_hex(uint8_t *out, int digits, uint64_t value) {
  for (int i = digits - 1; i >= 0; i--, value >>= 4) out[i] = (uint8_t)"0123456789abcdef"[value & 15];
}

void topics_first(const struct options *o, uint32_t publisher, char *out) {
  struct place place = place_of(o, publisher, 0);
  snprintf(out, TOPIC_TEXT_MAX, "t/" CLIENT_ID_FORMAT "/%05x/%05x/00000000", CLIENT_ID_VALUES(o->run_id, o->subscribers + publisher),
           place.owner, place.item);
}

void topics_change(const struct options *o, uint32_t publisher, uint64_t sequence, uint8_t *end) {
  struct place place = place_of(o, publisher, sequence);
  put_hex(end + OWNER_AT, NUMBER_DIGITS, place.owner);
  put_hex(end + ITEM_AT, NUMBER_DIGITS, place.item);
  if (o->once) put_hex(end + LEAF_AT, LEAF_DIGITS, sequence);
}

void topics_change_item(const struct options *o, uint64_t sequence, uint8_t *end) {
  put_hex(end - strlen(o->suffix) - ITEM_DIGITS, ITEM_DIGITS, sequence % o->topics_each);
}

uint32_t topics_receiver(const struct options *o, uint32_t publisher, uint64_t sequence) {
  if (is_device(o, publisher)) return 0;
  return place_of(o, publisher, sequence).owner + (o->scenario == SCENARIO_FLEET ? o->subscribers : 0);
}

bool topics_has_one_receiver(const struct options *o, uint32_t publisher) {
  return o->scenario == SCENARIO_FLEET ? is_device(o, publisher) : o->subscribers == o->publishers;
}

uint32_t topics_filter_count(const struct options *o, uint32_t client) {
  if (client >= o->subscribers) return is_device(o, client - o->subscribers);
  return o->scenario == SCENARIO_FLEET ? FLEET_ITEMS : o->topics / o->subscribers;
}

void topics_filter(const struct options *o, uint32_t client, uint32_t number, char *out) {
  if (o->scenario == SCENARIO_TOPICS) {
    const char *leaf = o->once || number % 100 < o->wild_percent ? "+" : "00000000";
    uint32_t from = o->subscribers + client / (o->subscribers / o->publishers);
    snprintf(out, TOPIC_TEXT_MAX, "t/" CLIENT_ID_FORMAT "/%05x/%05x/%s", CLIENT_ID_VALUES(o->run_id, from), client, number, leaf);
  } else if (client < o->subscribers) {
    snprintf(out, TOPIC_TEXT_MAX, "t/+/+/%05x/#", number);
  } else {
    snprintf(out, TOPIC_TEXT_MAX, "t/+/%05x/%05x/#", client - o->subscribers, FLEET_ITEMS);
  }
}
