/*
 * A library for LD_PRELOAD that appends to the file RECORDER_TRACE what a node does to the files of its folder "ranges",
 * and each PUBACK that it sends. recording.ts reads the events. The node is killed after RECORDER_EVENTS changes of
 * files, counted from its first PUBACK, so that no change goes unrecorded.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum kind { START, WRITE, SYNCED_WRITE, FLUSH, UNLINK, PUBACK };
enum file { FOLDER, DATA, LOG, SOCKET, OTHER };

static int trace;
static long events_left;
static _Atomic int has_acknowledged;

static void record(enum kind kind, enum file file, off_t at, const void *bytes, size_t length) {
  uint32_t head[] = {kind, file, at, length};
  struct iovec parts[] = {{head, sizeof head}, {(void *)bytes, length}};
  syscall(SYS_writev, trace, parts, 2);
  if (kind == PUBACK) has_acknowledged = 1;
  else if (has_acknowledged && --events_left == 0) kill(getpid(), SIGKILL);
}

__attribute__((constructor)) static void start(void) {
  trace = open(getenv("RECORDER_TRACE"), O_WRONLY | O_APPEND | O_CREAT, 0600);
  events_left = atol(getenv("RECORDER_EVENTS"));
  record(START, OTHER, 0, NULL, 0);
}

static enum file file_named(const char *path) {
  const char *rest = strstr(path, "/ranges");
  if (rest == NULL) return strncmp(path, "socket:", 7) == 0 ? SOCKET : OTHER;
  if (strcmp(rest, "/ranges/data.mdb") == 0) return DATA;
  if (strcmp(rest, "/ranges/redo.log") == 0) return LOG;
  return strcmp(rest, "/ranges") == 0 ? FOLDER : OTHER;
}

static enum file file_of(int fd) {
  char link[32], path[1024] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, sizeof path - 1) < 0 ? OTHER : file_named(path);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off_t at) {
  enum file file = file_of(fd);
  ssize_t done = syscall(SYS_pwrite64, fd, bytes, length, at);
  if (file < SOCKET && done > 0) record(fcntl(fd, F_GETFL) & O_DSYNC ? SYNCED_WRITE : WRITE, file, at, bytes, done);
  return done;
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
  enum file file = file_of(fd);
  if (file == SOCKET && count > 0 && parts->iov_len == 4 && *(char *)parts->iov_base == 0x40)
    record(PUBACK, file, 0, NULL, 0);
  if (file >= SOCKET) return syscall(SYS_writev, fd, parts, count);
  off_t start = lseek(fd, 0, SEEK_CUR), at = start;
  for (int i = 0; i < count; i++) at += pwrite64(fd, parts[i].iov_base, parts[i].iov_len, at);
  return lseek(fd, at, SEEK_SET) - start;
}

ssize_t write(int fd, const void *bytes, size_t length) {
  return writev(fd, &(struct iovec){(void *)bytes, length}, 1);
}

int fsync(int fd) {
  enum file file = file_of(fd);
  int result = syscall(SYS_fsync, fd);
  if (file < SOCKET && result == 0) record(FLUSH, file, 0, NULL, 0);
  return result;
}

int fdatasync(int fd) { return fsync(fd); }

int unlink(const char *path) {
  int result = unlinkat(AT_FDCWD, path, 0);
  if (result == 0 && file_named(path) < SOCKET) record(UNLINK, file_named(path), 0, NULL, 0);
  return result;
}
