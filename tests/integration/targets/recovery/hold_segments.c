// Preloaded into trimtab, so that opening a segment waits while the file HOLD_WHILE exists. The first HOLD_AFTER
// segments open without waiting.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static atomic_int opened;

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    const char *suffix = strrchr(path, '.'), *hold = getenv("HOLD_WHILE"), *after = getenv("HOLD_AFTER");
    if (hold && after && suffix && strcmp(suffix, ".log") == 0 && opened++ >= atoi(after)) {
        while (access(hold, F_OK) == 0) usleep(10000);
    }
    return REAL(open64)(path, flags, mode);
}
