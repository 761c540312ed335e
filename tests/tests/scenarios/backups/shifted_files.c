/* Sets the times of files back by as many days as the clock. libfaketime does not know statx. */
#define _GNU_SOURCE
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define DAY 86400

int statx(int dir, const char *path, int flags, unsigned int mask, struct statx *file) {
    struct timeval real;
    syscall(SYS_gettimeofday, &real, NULL);
    long days_back = (real.tv_sec - time(NULL) + DAY / 2) / DAY;
    int result = syscall(SYS_statx, dir, path, flags, mask, file);
    if (result == 0) {
        file->stx_mtime.tv_sec -= days_back * DAY;
    }
    return result;
}
