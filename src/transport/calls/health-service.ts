// The standard health service of gRPC. All services of a node are as healthy as the node: they
// serve while it takes part in its cluster.

import type { ServiceImpl as Implementation } from '@connectrpc/connect';
import { Code, ConnectError } from '@connectrpc/connect';
import { sleep } from '../../base/sleep.ts';
import type { NodeCalls } from '../../ports/calls.ts';
import type { Clock } from '../../ports/clock.ts';
import {
  type Health,
  HealthCheckResponse_ServingStatus as ServingStatus,
} from '../generated/grpc/health/v1/health_pb.ts';

/** Milliseconds between two checks for clients that watch. */
const watchMs = 1_000;

/**
 * @param services full names of the services whose health can be checked; '' stands for the node
 */
export function healthService(
  { calls, clock }: { readonly calls: NodeCalls; readonly clock: Clock },
  services: readonly string[],
): Implementation<typeof Health> {
  const names = ['', ...services];
  const currentStatus = (): ServingStatus =>
    calls.isReady() ? ServingStatus.SERVING : ServingStatus.NOT_SERVING;
  return {
    check({ service }) {
      if (names.includes(service)) return { status: currentStatus() };
      throw new ConnectError('there is no such service', Code.NotFound);
    },
    list: () => ({
      statuses: Object.fromEntries(names.map((name) => [name, { status: currentStatus() }])),
    }),
    async *watch({ service }, { signal }) {
      const isKnown = names.includes(service);
      let sent: ServingStatus | undefined;
      while (!signal.aborted) {
        const status = isKnown ? currentStatus() : ServingStatus.SERVICE_UNKNOWN;
        if (status !== sent) yield { status };
        sent = status;
        await sleep(clock, watchMs, signal);
      }
    },
  };
}
