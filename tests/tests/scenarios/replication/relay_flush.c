// Preloaded into an agent. While the file FAULT exists, each flush of the relay log does nothing, and returns
// the error number in this file, or success for 0.
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int is_agent = strcmp(program_invocation_short_name, "trine") == 0;
    int is_relay_log = readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/received.");
    FILE *fault = is_agent && is_relay_log ? fopen(FAULT, "r") : NULL;
    if (!fault) return syscall(SYS_fdatasync, fd);
    int error;
    if (fscanf(fault, "%d", &error) != 1) error = EIO;
    fclose(fault);
    errno = error;
    return error ? -1 : 0;
}
