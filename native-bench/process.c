#include "process.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>

static bool read_cpu(int pid, struct process_usage *usage) {
  clockid_t clock;
  struct timespec used;
  if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0) return false;
  usage->cpu_s = (double)used.tv_sec + (double)used.tv_nsec / 1e9;
  return true;
}

/* Picks "Name:   123 kB" lines out of a /proc file. */
static void read_fields(const char *path, const char *const *names, uint64_t *const *values, int count) {
  char line[256];
  FILE *file = fopen(path, "r");
  if (!file) return;
  while (fgets(line, sizeof line, file)) {
    for (int i = 0; i < count; i++) {
      size_t length = strlen(names[i]);
      unsigned long value;
      if (strncmp(line, names[i], length) == 0 && sscanf(line + length, ": %lu", &value) == 1) *values[i] = value;
    }
  }
  fclose(file);
}

static bool read_one(int pid, bool with_memory, struct process_usage *usage) {
  char path[64];
  *usage = (struct process_usage){0};
  if (!read_cpu(pid, usage)) return false;
  const char *io_names[] = {"write_bytes"};
  uint64_t *io_values[] = {&usage->disk_bytes};
  snprintf(path, sizeof path, "/proc/%d/io", pid);
  read_fields(path, io_names, io_values, 1);
  if (!with_memory) return true;
  const char *status_names[] = {"VmRSS", "RssAnon", "Threads"};
  uint64_t *status_values[] = {&usage->rss_kb, &usage->anonymous_kb, &usage->threads};
  snprintf(path, sizeof path, "/proc/%d/status", pid);
  read_fields(path, status_names, status_values, 3);
  const char *map_names[] = {"Pss"};
  uint64_t *map_values[] = {&usage->pss_kb};
  snprintf(path, sizeof path, "/proc/%d/smaps_rollup", pid);
  read_fields(path, map_names, map_values, 1);
  return true;
}

bool process_read(const struct numbers *pids, bool with_memory, struct process_usage *sum) {
  *sum = (struct process_usage){0};
  for (int i = 0; i < pids->count; i++) {
    struct process_usage usage;
    if (!read_one(pids->items[i], with_memory, &usage)) return false;
    sum->cpu_s += usage.cpu_s;
    sum->disk_bytes += usage.disk_bytes;
    sum->rss_kb += usage.rss_kb;
    sum->anonymous_kb += usage.anonymous_kb;
    sum->pss_kb += usage.pss_kb;
    sum->threads += usage.threads;
  }
  return pids->count > 0;
}

static bool read_thread(int pid, int id, struct thread_usage *usage) {
  char path[64];
  unsigned long long cpu_ns;
  snprintf(path, sizeof path, "/proc/%d/task/%d/schedstat", pid, id);
  FILE *file = fopen(path, "r");
  if (!file) return false;
  bool known = fscanf(file, "%llu", &cpu_ns) == 1;
  fclose(file);
  if (!known) return false;
  *usage = (struct thread_usage){.id = id, .cpu_s = (double)cpu_ns / 1e9};
  const char *name = "voluntary_ctxt_switches";
  uint64_t *value = &usage->wake_ups;
  snprintf(path, sizeof path, "/proc/%d/task/%d/status", pid, id);
  read_fields(path, &name, &value, 1);
  return true;
}

void process_read_threads(const struct numbers *pids, struct threads_usage *threads) {
  threads->count = 0;
  for (int i = 0; i < pids->count; i++) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/task", pids->items[i]);
    DIR *tasks = opendir(path);
    if (!tasks) continue;
    for (struct dirent *task; threads->count < THREADS_MAX && (task = readdir(tasks));) {
      int id = atoi(task->d_name);
      if (id > 0 && read_thread(pids->items[i], id, &threads->items[threads->count])) threads->count++;
    }
    closedir(tasks);
  }
}

uint64_t process_anonymous_kb(int pid) {
  char path[64];
  const char *name = "RssAnon";
  uint64_t kb = 0, *value = &kb;
  snprintf(path, sizeof path, "/proc/%d/status", pid);
  read_fields(path, &name, &value, 1);
  return kb;
}

double process_own_cpu_s(void) {
  struct rusage usage;
  getrusage(RUSAGE_SELF, &usage);
  return (double)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) +
         (double)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1e6;
}
