/* What processes have used, read from /proc. */
#ifndef PROCESS_H
#define PROCESS_H

#include <stdbool.h>
#include <stdint.h>

#include "options.h"

struct process_usage {
  double cpu_s; /* user and system time of all its threads */
  uint64_t disk_bytes; /* what they have caused to be written to disks */
  uint64_t rss_kb, anonymous_kb, pss_kb, threads;
};

/* The sum of these processes; false when there are none, or one is not there (or may not be read). */
bool process_read(const struct numbers *pids, bool with_memory, struct process_usage *sum);

#define THREADS_MAX 256

struct thread_usage {
  int id; /* as in top -H */
  double cpu_s;
  uint64_t wake_ups; /* the times that it has slept and run again */
};

struct threads_usage {
  int count;
  struct thread_usage items[THREADS_MAX];
};

/* Reads the first THREADS_MAX threads of these processes. */
void process_read_threads(const struct numbers *pids, struct threads_usage *threads);

/* Returns the anonymous RSS of a process, or 0 if it has ended. */
uint64_t process_anonymous_kb(int pid);

/* This process's own CPU time in seconds. */
double process_own_cpu_s(void);

#endif
