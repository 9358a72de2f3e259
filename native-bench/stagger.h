/* Devices have received different numbers of messages, so a broker cannot send all of them the same packet. */
#ifndef STAGGER_H
#define STAGGER_H

#include "client.h"

/* Sends subscriber i (i % 31) small messages on a further subscription, and waits until they have arrived. */
void stagger_packet_ids(struct client *publisher, struct client *subscribers, uint32_t count);

#endif
