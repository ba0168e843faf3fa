// One node of `scale.ts` with its callers. It is the same in a process of its own and among others.

import * as v from 'valibot';
import { assert } from '../../src/base/assert.ts';
import { seededRandom } from '../../src/base/random.ts';
import { sleep } from '../../src/base/sleep.ts';
import { command, defineMachine, type NodeOptions, openNode } from '../../src/index.ts';
import { systemClock } from '../../src/time/system-clock.ts';

export const keyChoices = ['own', 'any'] as const;

export interface Load {
  /** `own`: the keys of the partitions that the node leads. */
  readonly keys: (typeof keyChoices)[number];
  readonly inFlight: number;
}

/** What a node has done since its start. */
export type Counts = Record<'commands' | 'frames' | 'syncs' | 'micros', number>;

export interface Member {
  readonly counts: Counts;
  /** Resolves when the balancer has finished, and is paused. */
  settle(): Promise<void>;
  /** Finds the keys. @returns the function that starts the callers */
  prepare(load: Load): () => void;
  /** Rejects if a command has failed. */
  stop(): Promise<void>;
}

/** So the state of a node has the same size in every cluster. */
const keysPerNode = 2_000;
const value = 'v'.repeat(100);

const values = defineMachine({
  initial: () => new Map<string, string>(),
  keyed: true,
  commands: {
    put: command(
      { input: v.object({ key: v.string(), value: v.string() }), key: ({ key }) => key },
      (state, put) => void state.set(put.key, put.value),
    ),
  },
});

export async function openMember(options: NodeOptions): Promise<Member> {
  const counts = { commands: 0, frames: 0, syncs: 0, micros: 0 };
  const { transport, wal, clock = systemClock } = options;
  const [send, write] = [transport.send.bind(transport), wal.write.bind(wal)];
  transport.send = (peer, lane, frame, onSent) => {
    counts.frames += 1;
    return send(peer, lane, frame, onSent);
  };
  wal.write = (batch) => {
    if (batch.sync) counts.syncs += 1;
    return write(batch);
  };
  const node = await openNode({
    ...options,
    machines: { values },
    replicationFactor: 3,
    logger() {},
  });
  const random = seededRandom(options.seed ?? 0);
  const { put } = node.service(values);
  let callers: Promise<void>[] = [];
  let isStopped = false;
  return {
    counts,
    async settle() {
      await node.waitForReady();
      await put({ key: 'first', value });
      for (let count = 0; (await node.explainBalance()).state !== 'balanced'; count++) {
        assert(count < 300, 'the balancer finishes');
        await sleep(clock, 1_000);
      }
      await node.setBalance({ paused: true });
    },
    prepare(load) {
      const length = keysPerNode * node.status({ limit: 0 }).roster.length;
      const numbers = Uint32Array.from({ length }, (_, at) => at).filter(
        (at) => load.keys === 'any' || node.isLeader(node.partitionOf(`key${at}`, values)),
      );
      const call = async (): Promise<void> => {
        for (; !isStopped && numbers.length > 0; counts.commands++)
          await put({ key: `key${numbers[random.below(numbers.length)]}`, value });
      };
      return () => {
        isStopped = false;
        callers = Array.from({ length: load.inFlight }, call);
      };
    },
    async stop() {
      isStopped = true;
      await Promise.all(callers);
    },
  };
}
