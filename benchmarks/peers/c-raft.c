// Canonical's C raft with its own log and transport on libuv, and no snapshots, behind the protocol of
// ../support/peer-cluster.ts. A write is answered when the leader applies it. The library sends a message for every
// raft_apply, so the driver gathers up to BATCH_MAX writes of a turn of the event loop into one.

#include <limits.h>
#include <math.h>
#include <raft.h>
#include <raft/uv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { in_flight_max = 65536, bytes_max = 1 << 20, timed_callers_max = 64, bucket_count = 1024 };

static struct raft replica;
static uv_idle_t next_turn;
static char data[bytes_max];
static long in_flight, bytes, begun_count, completed_count, applied_count, latencies[bucket_count];
// By the number of the write, for writes are answered in order; 0 for one that is not timed.
static uint64_t begun_nanos[in_flight_max];

static void check(int status) {
  if (status == 0) return;
  fprintf(stderr, "c-raft: %s (%s)\n", raft_strerror(status), raft_errmsg(&replica));
  exit(1);
}

static void on_batch_end(struct raft_apply *request, int status, void *result) {
  check(status);
  free(request);
}

static void begin_writes(uv_idle_t *handle) {
  static struct raft_buffer batch[in_flight_max];
  long count = in_flight - (begun_count - completed_count);
  long stride = (in_flight + timed_callers_max - 1) / timed_callers_max;
  uv_idle_stop(handle);
  for (long at = 0; at < count; at++, begun_count++) {
    begun_nanos[begun_count % in_flight_max] = begun_count % stride == 0 ? uv_hrtime() : 0;
    batch[at] = (struct raft_buffer){memcpy(raft_malloc(bytes), data, bytes), bytes};
  }
  for (long at = 0; at < count; at += BATCH_MAX) {
    struct raft_apply *request = malloc(sizeof *request);
    check(raft_apply(&replica, request, batch + at, fmin(BATCH_MAX, count - at), on_batch_end));
  }
}

static int apply(struct raft_fsm *machine, const struct raft_buffer *entry, void **result) {
  applied_count++;
  *result = NULL;
  if (completed_count == begun_count) return 0;
  uint64_t since = begun_nanos[completed_count++ % in_flight_max];
  if (since != 0) {
    double micros = fmax(1, (uv_hrtime() - since) / 1e3);
    latencies[(int)fmin(bucket_count - 1, 32 * log2(micros))]++;
  }
  return uv_idle_start(&next_turn, begin_writes);
}

static void print_reading(void) {
  printf("{\"isLeader\":%s,\"isLoaded\":%s,\"atMs\":%f,\"cpuMicros\":%ld,\"completedCount\":%ld,"
         "\"appliedCount\":%ld,\"failures\":{},\"latencies\":",
         raft_state(&replica) == RAFT_LEADER ? "true" : "false",
         completed_count < begun_count ? "true" : "false", uv_hrtime() / 1e6, (long)clock(),
         completed_count, applied_count);
  for (int at = 0; at < bucket_count; at++) printf("%c%ld", at == 0 ? '[' : ',', latencies[at]);
  memset(latencies, 0, sizeof latencies);
  puts("]}");
  fflush(stdout);
}

// The library leaves Nagle's algorithm on. That joins single writes, but holds the end of a batch back for 40 ms.
static void tune_socket(uv_handle_t *handle, void *unused) {
  if (handle->type == UV_TCP) uv_tcp_nodelay((uv_tcp_t *)handle, BATCH_MAX > 1);
}

// The next line comes only after the answer to this one.
static void on_line(uv_poll_t *input, int status, int events) {
  char line[64] = {0};
  if (read(STDIN_FILENO, line, sizeof line - 1) <= 0) _exit(0);
  uv_walk(input->loop, tune_socket, NULL);
  if (sscanf(line, "load %ld %ld", &in_flight, &bytes) == 2) begin_writes(&next_turn);
  print_reading();
}

int main(int count, char **arguments) {
  static struct raft_uv_transport transport;
  static struct raft_io io;
  static struct raft_fsm machine = {.version = 1, .apply = apply};
  struct raft_configuration members;
  uv_poll_t input;
  uv_loop_t *loop = uv_default_loop();
  int self = atoi(arguments[1]);
  char **endpoints = arguments + 3;
  for (int at = 0; at < bytes_max; at++) data[at] = rand();
  check(raft_uv_tcp_init(&transport, loop));
  check(raft_uv_init(&io, loop, arguments[2], &transport));
  raft_uv_set_connect_retry_delay(&io, 100);
  check(raft_init(&replica, &io, &machine, self + 1, endpoints[self]));
  raft_configuration_init(&members);
  for (int at = 0; at < count - 3; at++)
    check(raft_configuration_add(&members, at + 1, endpoints[at], RAFT_VOTER));
  check(raft_bootstrap(&replica, &members));
  raft_set_snapshot_threshold(&replica, UINT_MAX);
  raft_set_pre_vote(&replica, true);
  check(raft_start(&replica));
  uv_idle_init(loop, &next_turn);
  uv_poll_init(loop, &input, STDIN_FILENO);
  uv_poll_start(&input, UV_READABLE, on_line);
  return uv_run(loop, UV_RUN_DEFAULT);
}
