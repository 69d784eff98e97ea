// Preloaded into trimtab to fail one of the calls that change files below FAIL_BELOW.
//
// FAIL_AT is the number of that call, from 1. FAIL_WITH is "error" (EIO, once), "full" (ENOSPC, also for every later
// call that takes space) or "kill". The name of the call that failed is written to standard error. With "list", no
// call fails and each is written there. With "read", only reads are counted, and one fails with EIO. With
// "freeze", the process stops until SIGCONT, and the call then succeeds.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static atomic_long calls;

static bool fails(const char *call, const char *path, bool takes_space) {
    const char *below = getenv("FAIL_BELOW"), *with = getenv("FAIL_WITH");
    if (strncmp(path, below, strlen(below)) != 0) return false;
    if ((strcmp(with, "read") == 0) != (strcmp(call, "read") == 0)) return false;
    long number = ++calls, at = atol(getenv("FAIL_AT"));
    bool full = strcmp(with, "full") == 0;
    if (strcmp(with, "list") == 0) {
        dprintf(STDERR_FILENO, "call: %s %s\n", call, path);
        return false;
    }
    if (number == at) {
        dprintf(STDERR_FILENO, "injected: %s %s\n", call, path);
        if (strcmp(with, "kill") == 0) raise(SIGKILL);
        if (strcmp(with, "freeze") == 0) return raise(SIGSTOP) != 0;
    } else if (!(number > at && full && takes_space)) {
        return false;
    }
    errno = full ? ENOSPC : EIO;
    return true;
}

static bool fails_on(const char *call, int fd, bool takes_space) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && fails(call, path, takes_space);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    return (flags & O_CREAT) && fails("create", path, true) ? -1 : REAL(open64)(path, flags, mode);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    if (!fails_on("write", fd, true)) return REAL(pwrite64)(fd, bytes, count, at);
    // A failed write can leave a part of its bytes.
    int cause = errno;
    REAL(pwrite64)(fd, bytes, count / 2, at);
    errno = cause;
    return -1;
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t at) {
    return fails_on("read", fd, false) ? -1 : REAL(pread64)(fd, bytes, count, at);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    return fails_on("write", fd, true) ? -1 : REAL(write)(fd, bytes, count);
}

int ftruncate64(int fd, off64_t length) { return fails_on("truncate", fd, false) ? -1 : REAL(ftruncate64)(fd, length); }
int fsync(int fd) { return fails_on("fsync", fd, false) ? -1 : REAL(fsync)(fd); }
int fchmod(int fd, mode_t mode) { return fails_on("chmod", fd, false) ? -1 : REAL(fchmod)(fd, mode); }
int mkdir(const char *path, mode_t mode) { return fails("mkdir", path, true) ? -1 : REAL(mkdir)(path, mode); }
int rename(const char *from, const char *to) { return fails("rename", from, false) ? -1 : REAL(rename)(from, to); }
int unlink(const char *path) { return fails("unlink", path, false) ? -1 : REAL(unlink)(path); }
