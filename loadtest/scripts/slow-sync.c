/* A library for LD_PRELOAD that adds 100 ms to every sync, as a slow disk would. */
#include <sys/syscall.h>
#include <unistd.h>

static int sync_slowly(long call, int fd) {
  usleep(100000);
  return syscall(call, fd);
}

int fsync(int fd) { return sync_slowly(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_slowly(SYS_fdatasync, fd); }
