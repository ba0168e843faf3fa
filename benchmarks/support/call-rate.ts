// A closed loop that only counts its calls. Timing each one would cost as much as a read that needs
// no message.

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { KommanderNode, ReadOptions } from '../../src/index.ts';

export interface RateRequest {
  readonly call: 'write' | 'retry' | 'read' | 'route';
  /** Empty for writes. */
  readonly options: Pick<ReadOptions, 'consistency' | 'maxStalenessMs'>;
  readonly inFlight: number;
  readonly durationMs: number;
}

/** A reader then lets the event loop turn, which reads that resolve at once would block. */
const readsPerTurn = 16;

/** Calls per second in partition 1. Rejects if one fails. */
export async function callRate(node: KommanderNode, request: RateRequest): Promise<number> {
  const { options, inFlight, durationMs } = request;
  const data = new Uint8Array(16);
  const call = {
    write: () => node.replicate(1, 'bench', data),
    retry: () => node.replicate(1, 'bench', data, { retry: true }),
    read: () => node.read(1, options),
    route: () => node.route('key').read((partitionId) => partitionId, options),
  }[request.call];
  const startMs = performance.now();
  let count = 0;
  const keepCalling = async (): Promise<void> => {
    while (performance.now() - startMs < durationMs) {
      for (let done = 0; done < readsPerTurn; done++) await call();
      count += readsPerTurn;
      if (options.consistency !== undefined) await nextTurn();
    }
  };
  await Promise.all(Array.from({ length: inFlight }, keepCalling));
  return (1_000 * count) / (performance.now() - startMs);
}
