// Makes a single call of a source, on its node or through the client.

import { must } from '../../../src/base/assert.ts';
import type { Client } from '../../../src/client/with-recipes.ts';
import { type Call, encodeRawCall, type serviceOf } from './machines.ts';
import type { Stage } from './stage.ts';
import type { Source } from './workloads.ts';

export type Caller = (call: Call, options: object) => Promise<unknown>;

/** A timer, message or event has failed if it has no effect within this time. */
const effectMsMax = 60_000;
const lockMs = 4_000;

export function callerOf(stage: Stage, source: Source, client: () => Client): Caller {
  const { cluster, hosts, workload } = stage;
  const { at, action = 'write', service = 'main', bytes = 16 } = source;
  const loop = cluster.loops[at];
  if (action === 'lock') {
    const recipes =
      at === 'client' ? client() : hosts[at].library.openRecipes(cluster.node(at), { clock: loop });
    return async ({ serial }) => {
      const lease = await recipes.lock(`${serial}`).acquire();
      await loop.wait(lockMs);
      lease.signal.throwIfAborted();
      await lease.release();
    };
  }
  if (at !== 'client' && hosts[at].services === undefined)
    return (call, options) => {
      const partitionId = 1 + (call.serial % (workload.partitions ?? 1));
      return cluster.node(at).replicate(partitionId, 'write', encodeRawCall(call, bytes), options);
    };
  const handle =
    at === 'client'
      ? client().service<ReturnType<typeof serviceOf>>(service)
      : cluster.node(at).service(must(hosts[at].services, 'the node has services')[service]);
  const padding = { padding: 'x'.repeat(bytes) };
  const send: Caller = (call, options) => handle[action]({ ...call, ...padding }, options);
  if (action === 'write') return send;
  return (call, options) => {
    const effect = Promise.withResolvers<void>();
    stage.awaitedEffects.set(call.serial, () => loop.defer(effect.resolve));
    const timer = loop.setTimer(effectMsMax, () => effect.reject(new Error('no effect')));
    return Promise.all([send(call, options), effect.promise]).finally(() => timer.cancel());
  };
}
