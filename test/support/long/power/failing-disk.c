/*
 * A library for LD_PRELOAD that fails one operation on the files below a folder. FAILING_DISK is "NUMBER ERRNO FOLDER", and
 * the count begins anew whenever it changes. The library sets HAS_FAILED. Of the writes that fill a new file of a redo log,
 * only the first counts. A failed write to a data file leaves half of its bytes.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static int fails(int fd, off_t at) {
  static char order[1024];
  static int count;
  const char *current = getenv("FAILING_DISK");
  char link[32], path[1024] = "";
  int number, error, folder;
  if (current == NULL || sscanf(current, "%d %d %n", &number, &error, &folder) < 2) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) < 0 || strstr(path, current + folder) != path) return 0;
  if (at > 0 && strstr(path, "/redo.") != NULL && at >= lseek(fd, 0, SEEK_END)) return 0;
  if (strcmp(order, current) != 0) count = 0;
  snprintf(order, sizeof order, "%s", current);
  if (++count != number) return 0;
  setenv("HAS_FAILED", "1", 1);
  errno = error;
  return 1;
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off_t at) {
  if (!fails(fd, at)) return REAL(pwrite64)(fd, bytes, length, at);
  if (length >= 4096) REAL(pwrite64)(fd, bytes, length / 2, at);
  return -1;
}

ssize_t write(int fd, const void *bytes, size_t length) { return fails(fd, 0) ? -1 : REAL(write)(fd, bytes, length); }
ssize_t writev(int fd, const struct iovec *parts, int count) { return fails(fd, 0) ? -1 : REAL(writev)(fd, parts, count); }
ssize_t pread64(int fd, void *bytes, size_t length, off_t at) { return fails(fd, 0) ? -1 : REAL(pread64)(fd, bytes, length, at); }
int fsync(int fd) { return fails(fd, 0) ? -1 : 0; }
int fdatasync(int fd) { return fsync(fd); }
