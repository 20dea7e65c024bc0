// Gives redis-server the simulator's wall clock, by LD_PRELOAD.
//
// The file that LEASEHOLD_CLOCK names has two times in microseconds, and then a byte that says
// which of them counts. Only the other one is ever written, so nobody reads half of a new time.
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>

struct clock {
    _Atomic uint64_t micros[2];
    _Atomic uint8_t current;
};

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    static struct clock *_Atomic shared;
    (void)zone;
    if (!shared) {
        const char *path = getenv("LEASEHOLD_CLOCK");
        int file = path ? open(path, O_RDONLY) : -1;
        void *mapped = mmap(NULL, sizeof(struct clock), PROT_READ, MAP_SHARED, file, 0);
        if (mapped == MAP_FAILED) abort();
        shared = mapped;
    }
    uint64_t now = shared->micros[shared->current];
    time->tv_sec = now / 1000000;
    time->tv_usec = now % 1000000;
    return 0;
}
