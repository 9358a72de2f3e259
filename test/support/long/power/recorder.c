/*
 * A library for LD_PRELOAD that appends to the file RECORDER_TRACE what a process does to the files and folders below
 * RECORDER_ROOT, and each PUBACK that it sends. recording.ts reads the events. The process is killed after RECORDER_EVENTS
 * changes, counted from its first PUBACK, so that no change goes unrecorded.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define PATH_BYTES 1024

enum kind { START, CREATE, MKDIR, LINK, RENAME, UNLINK, TRUNCATE, WRITE, SYNCED_WRITE, FLUSH, PUBACK };

static int trace;
static char root[PATH_BYTES];
static long events_left;
static _Atomic int has_acknowledged;
/* A change and its event are one step, so the trace has the true order of all threads. */
static pthread_mutex_t step = PTHREAD_MUTEX_INITIALIZER;

static void record(enum kind kind, const char *file, off_t at, const void *bytes, size_t length) {
  uint32_t head[] = {kind, at, strlen(file)}, size = length;
  struct iovec parts[] = {{head, sizeof head}, {(void *)file, head[2]}, {&size, sizeof size}, {(void *)bytes, length}};
  syscall(SYS_writev, trace, parts, 4);
  if (kind == PUBACK) has_acknowledged = 1;
  else if (has_acknowledged && --events_left == 0) kill(getpid(), SIGKILL);
}

__attribute__((constructor)) static void start(void) {
  trace = syscall(SYS_openat, AT_FDCWD, getenv("RECORDER_TRACE"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
  events_left = atol(getenv("RECORDER_EVENTS"));
  snprintf(root, sizeof root, "%s", getenv("RECORDER_ROOT"));
  record(START, "", 0, NULL, 0);
}

/* Returns the part of a path behind the root, or NULL if it is outside or deleted. */
static const char *within(const char *path) {
  size_t length = strlen(root);
  if (length == 0 || strncmp(path, root, length) != 0 || strstr(path, " (deleted)") != NULL) return NULL;
  return path[length] == '/' ? path + length + 1 : path[length] == 0 ? "" : NULL;
}

static const char *file_of(int fd, char *path) {
  char link[32];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, PATH_BYTES - 1);
  path[length < 0 ? 0 : length] = 0;
  return within(path);
}

/* Runs `call`, and returns its result. If that is a success for a recorded file, an event with the other fields follows. */
#define RECORDED(call, kind, file, ...) ({                \
    const char *name = (file);                            \
    if (name != NULL) pthread_mutex_lock(&step);          \
    long result = (call), error = errno;                  \
    if (name != NULL && result >= 0) record(kind, name, __VA_ARGS__); \
    if (name != NULL) pthread_mutex_unlock(&step);        \
    errno = error;                                        \
    result;                                               \
  })

static int open_file(const char *path, int flags, int mode) {
  int is_new = (flags & O_CREAT) && within(path) != NULL && access(path, F_OK) != 0;
  const char *file = is_new || (flags & O_TRUNC) ? within(path) : NULL;
  return RECORDED(syscall(SYS_openat, AT_FDCWD, path, flags, mode), is_new ? CREATE : TRUNCATE, file, 0, NULL, 0);
}

#define OPEN(name) int name(const char *path, int flags, ...) { \
    va_list rest;                                               \
    va_start(rest, flags);                                      \
    int mode = va_arg(rest, int);                               \
    va_end(rest);                                               \
    return open_file(path, flags, mode);                        \
  }
OPEN(open)
OPEN(open64)

int mkdir(const char *path, mode_t mode) { return RECORDED(mkdirat(AT_FDCWD, path, mode), MKDIR, within(path), 0, NULL, 0); }

char *mkdtemp(char *path) {
  char *(*real)(char *) = dlsym(RTLD_NEXT, "mkdtemp");
  return RECORDED(real(path) == NULL ? -1 : 0, MKDIR, within(path), 0, NULL, 0) < 0 ? NULL : path;
}

int link(const char *from, const char *to) {
  return RECORDED(linkat(AT_FDCWD, from, AT_FDCWD, to, 0), LINK, within(to), 0, within(from), strlen(within(from)));
}

int rename(const char *from, const char *to) {
  return RECORDED(renameat(AT_FDCWD, from, AT_FDCWD, to), RENAME, within(to), 0, within(from), strlen(within(from)));
}

int unlinkat(int folder, const char *entry, int flags) {
  char parent[PATH_BYTES] = "", path[2 * PATH_BYTES];
  if (*entry != '/') file_of(folder, parent);
  snprintf(path, sizeof path, "%s%s%s", parent, *entry == '/' ? "" : "/", entry);
  return RECORDED(syscall(SYS_unlinkat, folder, entry, flags), UNLINK, within(path), 0, NULL, 0);
}

int unlink(const char *path) { return unlinkat(AT_FDCWD, path, 0); }
int rmdir(const char *path) { return unlinkat(AT_FDCWD, path, AT_REMOVEDIR); }
int remove(const char *path) { return unlink(path) == 0 ? 0 : errno == EISDIR ? rmdir(path) : -1; }

int ftruncate64(int fd, off_t size) {
  char path[PATH_BYTES];
  return RECORDED(syscall(SYS_ftruncate, fd, size), TRUNCATE, file_of(fd, path), size, NULL, 0);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off_t at) {
  char path[PATH_BYTES];
  enum kind kind = fcntl(fd, F_GETFL) & O_DSYNC ? SYNCED_WRITE : WRITE;
  return RECORDED(syscall(SYS_pwrite64, fd, bytes, length, at), kind, file_of(fd, path), at, bytes, result);
}

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off_t start) {
  off_t at = start;
  for (int i = 0; i < count; i++) {
    ssize_t written = pwrite64(fd, parts[i].iov_base, parts[i].iov_len, at);
    if (written < 0) return written;
    at += written;
  }
  return at - start;
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t start) { return pwritev64(fd, parts, count, start); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
  char path[PATH_BYTES];
  if (file_of(fd, path) == NULL) {
    if (strncmp(path, "socket:", 7) == 0 && count > 0 && parts->iov_len == 4 && *(char *)parts->iov_base == 0x40)
      record(PUBACK, "", 0, NULL, 0);
    return syscall(SYS_writev, fd, parts, count);
  }
  off_t start = lseek(fd, 0, fcntl(fd, F_GETFL) & O_APPEND ? SEEK_END : SEEK_CUR), at = start;
  for (int i = 0; i < count; i++) at += pwrite64(fd, parts[i].iov_base, parts[i].iov_len, at);
  return lseek(fd, at, SEEK_SET) - start;
}

ssize_t write(int fd, const void *bytes, size_t length) {
  return writev(fd, &(struct iovec){(void *)bytes, length}, 1);
}

/* Only the event matters, because the real power stays on. */
int fsync(int fd) {
  char path[PATH_BYTES];
  return RECORDED(0, FLUSH, file_of(fd, path), 0, NULL, 0);
}

int fdatasync(int fd) { return fsync(fd); }
