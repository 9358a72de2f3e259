/* A client that changes its subscriptions at a fixed rate. It holds CHURN_FILTERS, on which nobody publishes. */
#ifndef CHURN_H
#define CHURN_H

#include "client.h"

#define CHURN_FILTERS 1000

struct churn {
  struct client client;
  uint64_t start_ns, changes;
};

/* Sends the SUBSCRIBE and UNSUBSCRIBE packets that are due by --churn. */
void churn_send_due(struct churn *churn, uint64_t now_ns);

#endif
