/*
 * A library to be preloaded: the wall clock of the program that it is loaded into
 * is off by the nanoseconds that stand in a file, which is mapped, so that they can
 * be changed at any time. The system is asked by its call and not by way of the C
 * library, because an allocator may want the time before anything is set up.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset;

__attribute__((constructor)) static void attach(void)
{
	const char *path = getenv("DISTLOCK_CLOCK");
	if (path == NULL)
		return;
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		_exit(97); /* A program with the right time would prove nothing. */
	void *page = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, fd, 0);
	close(fd);
	if (page == MAP_FAILED)
		_exit(98);
	offset = page;
}

int clock_gettime(clockid_t id, struct timespec *ts)
{
	int r = (int)syscall(SYS_clock_gettime, id, ts);
	if (r != 0 || offset == NULL || (id != CLOCK_REALTIME && id != CLOCK_REALTIME_COARSE))
		return r;
	int64_t ns = (int64_t)ts->tv_sec * 1000000000 + ts->tv_nsec + *offset;
	ts->tv_sec = ns / 1000000000;
	ts->tv_nsec = ns % 1000000000;
	return 0;
}

int gettimeofday(struct timeval *restrict tv, void *restrict zone)
{
	struct timespec ts;
	(void)zone;
	if (clock_gettime(CLOCK_REALTIME, &ts) != 0)
		return -1;
	tv->tv_sec = ts.tv_sec;
	tv->tv_usec = ts.tv_nsec / 1000;
	return 0;
}

time_t time(time_t *at)
{
	struct timespec ts;
	if (clock_gettime(CLOCK_REALTIME, &ts) != 0)
		return (time_t)-1;
	if (at != NULL)
		*at = ts.tv_sec;
	return ts.tv_sec;
}

/* See Clock.EnvironInSession. */
pid_t setsid(void)
{
	if (getenv("DISTLOCK_KEEP_SESSION") == NULL)
		return syscall(SYS_setsid);
	return setpgid(0, 0) == 0 ? getpid() : -1;
}
