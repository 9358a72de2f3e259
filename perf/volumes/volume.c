/*
 * A library for LD_PRELOAD that makes the files below VOLUME_FOLDER as slow as those of a rented volume. The file
 * VOLUME_STATE holds the limits and the counters (volume.ts).
 *
 * - Writes are charged at their flush, and direct ones at once. Adjacent dirty pages of a file are one operation, up to 256 KiB.
 * - Reads are charged as the kernel counts them for the thread, so the page cache is free and read-ahead is not. A thread
 *   that has read through a memory map waits when it next looks at a clock.
 * - The data files leave the page cache whenever the process has read as much as the cache may hold.
 * - The volume saves up credit for one second. The file system's own journal costs nothing.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <math.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name)               \
  static __typeof__(name) *real; \
  if (!real) real = dlsym(RTLD_NEXT, #name)

enum { FILES_MAX = 1 << 17, SECTOR_BYTES = 512, PAGE_BYTES = 4096, OPERATION_BYTES = 256 * 1024 };
static const char DATA_FILE[] = "/data.mdb";
static const double CREDIT_SECONDS = 1;
/* A thread asks the kernel for its page faults at most this often. */
static const double FAULTS_SECONDS = 0.0005;

static struct file {
  enum { UNKNOWN, ELSEWHERE, CACHED, SYNCHRONOUS } kind;
  int is_data_file;
  long *dirty_pages, count, capacity;
} files[FILES_MAX];

static struct {
  double iops, bytes_per_second, flush_seconds, cache_bytes, cache_free_bytes;
  double writes, written_bytes, data_file_bytes, reads, read_bytes;
} *state;

static const char *folder;
/* The times at which the volume will have done all that it was given. */
static double operations_done, bytes_done;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

__attribute__((constructor)) static void begin(void) {
  int fd = open(getenv("VOLUME_STATE"), O_RDWR);
  state = mmap(0, sizeof *state, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (state == MAP_FAILED) abort();
  close(fd);
  folder = getenv("VOLUME_FOLDER");
}

static double now(void) {
  REAL(clock_gettime);
  struct timespec time;
  real(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

static void sleep_until(double due) {
  for (double left; (left = due - now()) > 0;) usleep(left * 1e6 + 1);
}

/* Returns the time at which the volume has done the work. The caller holds the lock. */
static double charge(double began, double operations, double bytes, double latency) {
  operations_done = fmax(operations_done, began - CREDIT_SECONDS) + operations / state->iops;
  bytes_done = fmax(bytes_done, began - CREDIT_SECONDS) + bytes / state->bytes_per_second;
  return fmax(began + latency, fmax(operations_done, bytes_done));
}

/* Returns null for a file that is not on the volume. */
static struct file *file_of(int fd) {
  if (!folder || fd < 0 || fd >= FILES_MAX) return 0;
  struct file *file = &files[fd];
  if (file->kind == UNKNOWN) {
    char link[40], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int is_below = readlink(link, path, sizeof path - 1) > 0 && !strncmp(path, folder, strlen(folder));
    file->is_data_file = strstr(path, DATA_FILE) != 0;
    file->kind = !is_below ? ELSEWHERE : fcntl(fd, F_GETFL) & (O_DSYNC | O_DIRECT) ? SYNCHRONOUS : CACHED;
  }
  return file->kind == ELSEWHERE ? 0 : file;
}

static int ascending(const void *one, const void *other) {
  return (*(long *)one > *(long *)other) - (*(long *)one < *(long *)other);
}

static void charge_flush(struct file *file, double began) {
  pthread_mutex_lock(&lock);
  long *pages = file->dirty_pages, operations = 0, bytes = 0, run_bytes = 0;
  qsort(pages, file->count, sizeof *pages, ascending);
  for (long at = 0; at < file->count; at++) {
    if (at > 0 && pages[at] == pages[at - 1]) continue;
    if (at == 0 || pages[at] != pages[at - 1] + 1 || run_bytes == OPERATION_BYTES) {
      operations++;
      run_bytes = 0;
    }
    run_bytes += PAGE_BYTES;
    bytes += PAGE_BYTES;
  }
  file->count = 0;
  state->writes += operations;
  state->written_bytes += bytes;
  if (file->is_data_file) state->data_file_bytes += bytes;
  double due = operations > 0 ? charge(began, operations, bytes, state->flush_seconds) : began;
  pthread_mutex_unlock(&lock);
  sleep_until(due);
}

/* The kernel keeps a page for as long as it is mapped. */
static void empty_cache(void) {
  FILE *maps = fopen("/proc/self/maps", "r");
  char line[4096], *start, *end;
  while (fgets(line, sizeof line, maps))
    if (strstr(line, DATA_FILE) && sscanf(line, "%p-%p", &start, &end) == 2) madvise(start, end - start, MADV_DONTNEED);
  fclose(maps);
  for (int fd = 0; fd < FILES_MAX; fd++)
    if (files[fd].is_data_file) posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
}

/* Charges what the thread has read from a disk since the last call. A read takes half as long as a flush. */
static void charge_reads(double began) {
  static __thread struct rusage last;
  struct rusage usage;
  getrusage(RUSAGE_THREAD, &usage);
  double bytes = (double)(usage.ru_inblock - last.ru_inblock) * SECTOR_BYTES;
  double waits = fmax(1, usage.ru_majflt - last.ru_majflt);
  last = usage;
  if (state->cache_free_bytes < 0) {
    state->cache_free_bytes = state->cache_bytes;
    empty_cache();
  }
  if (bytes <= 0) return;
  double operations = fmax(waits, ceil(bytes / OPERATION_BYTES));
  pthread_mutex_lock(&lock);
  state->reads += operations;
  state->read_bytes += bytes;
  state->cache_free_bytes -= bytes;
  double due = charge(began, operations, bytes, waits * state->flush_seconds / 2);
  pthread_mutex_unlock(&lock);
  sleep_until(due);
}

/* A negative `at` stands for the file's own position. */
static ssize_t written(int fd, off_t at, ssize_t bytes) {
  struct file *file = bytes > 0 ? file_of(fd) : 0;
  if (!file) return bytes;
  if (at < 0 && (at = lseek(fd, 0, SEEK_CUR) - bytes) < 0) {
    /* A socket has got the descriptor of a closed file. */
    file->kind = ELSEWHERE;
    return bytes;
  }
  pthread_mutex_lock(&lock);
  for (long page = at / PAGE_BYTES; page <= (at + bytes - 1) / PAGE_BYTES; page++) {
    if (file->count == file->capacity) {
      file->capacity = 2 * file->capacity + 64;
      file->dirty_pages = realloc(file->dirty_pages, file->capacity * sizeof(long));
    }
    file->dirty_pages[file->count++] = page;
  }
  pthread_mutex_unlock(&lock);
  if (file->kind == SYNCHRONOUS) charge_flush(file, now());
  return bytes;
}

static int flush(int fd, int (*real)(int)) {
  double began = now();
  int result = real(fd);
  struct file *file = result == 0 ? file_of(fd) : 0;
  if (file) charge_flush(file, began);
  return result;
}

/* libuv closes files without the C library, so a descriptor is forgotten when it is opened again. */
#define OPEN(name)                                 \
  int name(const char *path, int flags, ...) {     \
    REAL(name);                                    \
    va_list rest;                                  \
    va_start(rest, flags);                         \
    int fd = real(path, flags, va_arg(rest, int)); \
    va_end(rest);                                  \
    if (fd < 0 || fd >= FILES_MAX) return fd;      \
    files[fd].kind = UNKNOWN;                      \
    files[fd].count = 0;                           \
    return fd;                                     \
  }
OPEN(open)
OPEN(open64)

#define WRITE_AT(name, Data, Count)                               \
  ssize_t name(int fd, const Data *data, Count count, off_t at) { \
    REAL(name);                                                   \
    return written(fd, at, real(fd, data, count, at));            \
  }
WRITE_AT(pwrite, void, size_t)
WRITE_AT(pwrite64, void, size_t)
WRITE_AT(pwritev, struct iovec, int)
WRITE_AT(pwritev64, struct iovec, int)

ssize_t write(int fd, const void *data, size_t count) {
  REAL(write);
  return written(fd, -1, real(fd, data, count));
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
  REAL(writev);
  return written(fd, -1, real(fd, parts, count));
}

int fsync(int fd) {
  REAL(fsync);
  return flush(fd, real);
}

int fdatasync(int fd) {
  REAL(fdatasync);
  return flush(fd, real);
}

ssize_t pread64(int fd, void *data, size_t count, off_t at) {
  REAL(pread64);
  double began = now();
  ssize_t bytes = real(fd, data, count, at);
  if (bytes > 0 && file_of(fd)) charge_reads(began);
  return bytes;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  REAL(clock_gettime);
  static __thread double asked;
  if (folder && now() - asked > FAULTS_SECONDS) charge_reads(asked = now());
  return real(clock, time);
}
