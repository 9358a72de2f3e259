#include "peak.h"

#include <pthread.h>
#include <stdatomic.h>
#include <unistd.h>

#include "base.h"
#include "report.h"

#define SAMPLE_US 5000

static struct {
  struct numbers pids;
  uint64_t idle_kb[NUMBERS_MAX], most_kb[NUMBERS_MAX];
  pthread_t thread;
  atomic_bool stopped;
} peak;

static void *sample(void *unused) {
  while (!peak.stopped) {
    usleep(SAMPLE_US);
    for (int i = 0; i < peak.pids.count; i++) {
      uint64_t kb = process_anonymous_kb(peak.pids.items[i]);
      if (kb > peak.most_kb[i]) peak.most_kb[i] = kb;
    }
  }
  return unused;
}

void peak_start(const struct numbers *pids) {
  peak.pids = *pids;
  for (int i = 0; i < pids->count; i++) peak.idle_kb[i] = peak.most_kb[i] = process_anonymous_kb(pids->items[i]);
  if (pids->count && pthread_create(&peak.thread, NULL, sample, NULL) != 0) die("cannot start a thread");
}

void peak_report(void) {
  if (!peak.pids.count) return;
  peak.stopped = true;
  pthread_join(peak.thread, NULL);
  uint64_t idle_kb = 0, most_kb = 0, growth_kb = 0;
  for (int i = 0; i < peak.pids.count; i++) {
    idle_kb += peak.idle_kb[i];
    most_kb += peak.most_kb[i];
    if (peak.most_kb[i] - peak.idle_kb[i] > growth_kb) growth_kb = peak.most_kb[i] - peak.idle_kb[i];
  }
  report_open("anonymousMib");
  report_number("idle", (double)idle_kb / 1024);
  report_number("peak", (double)most_kb / 1024);
  report_number("growth", (double)growth_kb / 1024);
  report_close();
}
