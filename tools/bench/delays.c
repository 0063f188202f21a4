/* Preloaded into a server, this makes its syncs slower and leads its connections through a relay. See delays.py. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

/* The benchmark changes this file while the servers run. */
static const volatile struct {
    uint32_t sync_us;
    uint16_t relay_of_port[65536];
} *shared;

__attribute__((constructor)) static void map_shared_file(void) {
    int descriptor = open(SHARED_FILE, O_RDONLY);
    shared = mmap(NULL, sizeof *shared, PROT_READ, MAP_SHARED, descriptor, 0);
    if (shared == MAP_FAILED) abort();
    close(descriptor);
}

static void delay_sync(void) {
    struct timespec left = {shared->sync_us / 1000000, shared->sync_us % 1000000 * 1000};
    while (nanosleep(&left, &left) && errno == EINTR) {}
}

#define FIND_ORIGINAL(name) \
    static __typeof__(name) *original; \
    if (!original) original = dlsym(RTLD_NEXT, #name)

#define DELAYED(type, name, parameters, arguments, syncs) \
    type name parameters { \
        FIND_ORIGINAL(name); \
        if (shared->sync_us && (syncs)) delay_sync(); \
        return original arguments; \
    }

DELAYED(int, fsync, (int fd), (fd), 1)
DELAYED(int, fdatasync, (int fd), (fd), 1)
DELAYED(int, msync, (void *at, size_t size, int flags), (at, size, flags), flags & MS_SYNC)

/* LMDB commits with a write to a descriptor that has O_DSYNC. */
#define DELAYED_WRITE(name, offset_type) \
    DELAYED(ssize_t, name, (int fd, const void *data, size_t size, offset_type at), (fd, data, size, at), \
            fcntl(fd, F_GETFL) & O_DSYNC)

DELAYED_WRITE(pwrite, off_t)
DELAYED_WRITE(pwrite64, off64_t)

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    FIND_ORIGINAL(connect);
    struct sockaddr_in6 copy; /* Both families have the port at the same offset. */
    if (size > sizeof copy || (address->sa_family != AF_INET && address->sa_family != AF_INET6))
        return original(fd, address, size);
    memcpy(&copy, address, size);
    uint16_t relay = shared->relay_of_port[ntohs(copy.sin6_port)];
    if (relay) copy.sin6_port = htons(relay);
    return original(fd, (struct sockaddr *)&copy, size);
}
