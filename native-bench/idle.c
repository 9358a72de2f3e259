#include "idle.h"

#include <stdio.h>

#include "base.h"
#include "fleet.h"
#include "histogram.h"
#include "report.h"

static struct {
  const struct options *options;
  struct loop loop;
  uint32_t subscribed;
  uint64_t disconnects;
  uint64_t *due_ns; /* with --rate: when each client was to connect, by index; otherwise 0 */
  struct histogram latency;
} idle;

static void on_ready(struct client *client) {
  char filter[128];
  snprintf(filter, sizeof filter, "idle/%08x/%u", idle.options->run_id, client->index);
  client_subscribe(client, 1, filter, idle.options->subscriber_qos);
}

static void on_suback(struct client *client, uint16_t id, const uint8_t *codes, size_t count) {
  (void)id;
  if (count != 1 || codes[0] >= 0x80) die("client %u: SUBACK code 0x%02x", client->index, count ? codes[0] : 0xff);
  idle.subscribed++;
  if (idle.due_ns[client->index]) histogram_add(&idle.latency, idle.loop.now_ns - idle.due_ns[client->index]);
}

static void on_closed(struct client *client, const char *why) {
  if (idle.disconnects++ < 3) fprintf(stderr, "load: client %u: %s\n", client->index, why);
}

static const struct client_handler handler = {.ready = on_ready, .suback = on_suback, .closed = on_closed};

static void open_at_rate(struct client *clients, uint32_t count, uint32_t first, double rate) {
  uint64_t from_ns = clock_ns();
  for (uint32_t i = 0; i < count; i++) {
    idle.due_ns[first + i] = from_ns + (uint64_t)(i * (double)NANOSECONDS / rate);
    loop_run(&idle.loop, idle.due_ns[first + i]);
    client_open(&clients[i], &idle.loop, first + i, false);
  }
}

static double open_all(struct client *clients, uint32_t count, uint32_t first, double rate) {
  uint64_t from_ns = clock_ns();
  if (rate > 0) open_at_rate(clients, count, first, rate);
  else fleet_open(&idle.loop, clients, count, first, false);
  fleet_await(&idle.loop, &idle.subscribed, first + count, "subscribe");
  return (double)(clock_ns() - from_ns) / (double)NANOSECONDS;
}

static void settle(void) {
  loop_run(&idle.loop, clock_ns() + (uint64_t)(idle.options->settle_s * (double)NANOSECONDS));
}

static void report_memory(const char *name, uint64_t from_kb, uint64_t to_kb, uint32_t connections) {
  report_number(name, ((double)to_kb - (double)from_kb) * 1024 / connections);
}

void idle_run(const struct options *options) {
  idle.options = options;
  loop_start(&idle.loop, options, &handler);
  struct client *primers = fleet_allocate(options->prime), *clients = fleet_allocate(options->connections);
  struct usage_span usage, quiet;
  idle.due_ns = allocate(options->prime + options->connections, sizeof *idle.due_ns);
  open_all(primers, options->prime, 0, 0);
  settle();
  usage_begin(&usage, options);
  double seconds = open_all(clients, options->connections, options->prime, options->rate);
  settle();
  usage_end(&usage, options, seconds);
  usage_begin(&quiet, options);
  loop_run(&idle.loop, clock_ns() + NANOSECONDS);
  usage_end(&quiet, options, 1);

  report_begin(options);
  report_count("connections", options->connections);
  report_count("disconnects", idle.disconnects);
  report_number("openSeconds", seconds);
  report_number("opensPerSecond", options->connections / seconds);
  report_latency("latencyUs", &idle.latency);
  if (usage.known) {
    const struct process_usage *from = &usage.broker_from, *to = &usage.broker_to;
    report_open("bytesPerConnection");
    report_memory("pss", from->pss_kb, to->pss_kb, options->connections);
    report_memory("rss", from->rss_kb, to->rss_kb, options->connections);
    report_memory("anonymous", from->anonymous_kb, to->anonymous_kb, options->connections);
    report_close();
    report_number("cpuUsPerConnection", (to->cpu_s - from->cpu_s) * 1e6 / options->connections);
    report_number("idleCores", quiet.broker_to.cpu_s - quiet.broker_from.cpu_s);
  }
  report_usage(&usage, 0);
  report_end();
  fleet_close(clients, options->connections, true);
  fleet_close(primers, options->prime, true);
}
