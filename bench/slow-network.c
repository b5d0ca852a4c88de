/*
 * Delays TCP connections to chosen ports of 127.0.0.1; see slow-network.ts.
 *
 * As a preloaded library, this redirects them to 127.0.0.2. As a program with the arguments PORT and MICROSECONDS, it
 * listens there, and forwards each direction with that delay.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifdef PORTS_DIRECTORY

int connect(int fd, const struct sockaddr *address, socklen_t length) {
  struct sockaddr_in to;
  char file[4096];
  if (address->sa_family != AF_INET) return syscall(SYS_connect, fd, address, length);
  to = *(struct sockaddr_in *) address;
  snprintf(file, sizeof file, "%s/%d", PORTS_DIRECTORY, ntohs(to.sin_port));
  if (to.sin_addr.s_addr == htonl(INADDR_LOOPBACK) && access(file, F_OK) == 0)
    to.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1);
  return syscall(SYS_connect, fd, &to, sizeof to);
}

#else

#define SLOTS 256
static struct { long due, length; char bytes[65536]; } queue[SLOTS];

static long now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

static void forward(int from, int to, long delay) {
  long first = 0, next = 0;
  int is_open = 1;
  prctl(PR_SET_TIMERSLACK, 1000);
  setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &(int) { 1 }, sizeof(int));
  while (is_open || first < next) {
    long left = first < next ? queue[first % SLOTS].due - now() : 1000000;
    struct pollfd input = { is_open && next - first < SLOTS ? from : -1, POLLIN };
    if (left <= 0) {
      if (send(to, queue[first % SLOTS].bytes, queue[first % SLOTS].length, MSG_NOSIGNAL) < 0) break;
      first++;
    } else if (ppoll(&input, 1, &(struct timespec) { left / 1000000, left % 1000000 * 1000 }, NULL) > 0) {
      queue[next % SLOTS].due = now() + delay;
      is_open = (queue[next % SLOTS].length = read(from, queue[next % SLOTS].bytes, sizeof queue->bytes)) > 0;
      next += is_open;
    }
  }
  shutdown(to, SHUT_WR);
  exit(0);
}

int main(int count, char **arguments) {
  struct sockaddr_in address = { AF_INET, htons(atoi(arguments[1])), { htonl(INADDR_LOOPBACK + 1) } };
  int listener = socket(AF_INET, SOCK_STREAM, 0), client;
  prctl(PR_SET_PDEATHSIG, SIGTERM);
  signal(SIGCHLD, SIG_IGN);
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int) { 1 }, sizeof(int));
  if (bind(listener, &address, sizeof address) == 0 && listen(listener, 16) == 0) {
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    while ((client = accept(listener, NULL, NULL)) >= 0) {
      int server = socket(AF_INET, SOCK_STREAM, 0);
      if (connect(server, &address, sizeof address) == 0) {
        if (fork() == 0) forward(client, server, atol(arguments[2]));
        if (fork() == 0) forward(server, client, atol(arguments[2]));
      } else if (errno != ECONNREFUSED) /* A stopped node refuses, which the client sees as a closed connection. */
        perror("could not forward a connection");
      close(client);
      close(server);
    }
  }
  perror("could not accept connections");
  return 1;
}

#endif
