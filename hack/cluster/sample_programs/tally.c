// A server that knows nothing of elections. It is linked dynamically with musl, and its image has no glibc.
//
//   tally        accepts TCP connections, and logs that it works until it gets SIGTERM
//   tally check  succeeds if the server accepts a connection

#define _POSIX_C_SOURCE 200809L

#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

constexpr int PORT = 9000;
constexpr int INTERVAL_MS = 20;
constexpr int BACKLOG = 16;

static volatile sig_atomic_t is_stopping = false;

static void stop(int) { is_stopping = true; }

static void say(const char *text) {
    struct timespec now = {};
    clock_gettime(CLOCK_REALTIME, &now);
    printf("%d %lld %s\n", getpid(), now.tv_sec * 1'000LL + now.tv_nsec / 1'000'000, text);
    fflush(stdout);
}

static int must(int result, const char *call) {
    if (result < 0) {
        perror(call);
        exit(EXIT_FAILURE);
    }
    return result;
}

int main(int count, char **) {
    const int port = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    if (count > 1) {
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        must(connect(port, (struct sockaddr *)&address, sizeof address), "connect");
        return EXIT_SUCCESS;
    }

    must(sigaction(SIGTERM, &(struct sigaction){.sa_handler = stop}, nullptr), "sigaction");
    must(setsockopt(port, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)), "setsockopt");
    must(bind(port, (struct sockaddr *)&address, sizeof address), "bind");
    must(listen(port, BACKLOG), "listen");
    say("Ready to accept connections");
    while (!is_stopping) {
        say("works");
        if (poll(&(struct pollfd){.fd = port, .events = POLLIN}, 1, INTERVAL_MS) > 0) {
            close(accept(port, nullptr, nullptr));
        }
    }
    say("stops");
    return EXIT_SUCCESS;
}
