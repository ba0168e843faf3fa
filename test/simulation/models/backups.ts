// The model of single backups: every node makes one after the other while the clients write, and
// each backup that is completed must be one cut.

import { must } from '../../../src/base/assert.ts';
import { utf8Text } from '../../../src/base/bytes.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { decodeManifest, FrameKind, framesOf } from '../../../src/node/shared/formats/backup.ts';
import { type SingleBackup, singleSource } from '../../../src/offline/backup/single-source.ts';
import type { KeyValueMachine } from '../../../src/testing/simulation/clients/key-value-workload.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { reconnectedMs } from '../../../src/testing/simulation/platform/network.ts';
import { type Model, type ModelProcess, within } from './support/model.ts';
import { checkRestore, type Write, writing } from './support/restores.ts';

const counters = {
  backups: 'backups that were completed and checked',
  entries: 'backups with entries after a state',
  failed: 'backups that failed with an error',
} as const;

export const model: Model<KeyValueMachine, keyof typeof counters> = {
  profiles: [
    'quick',
    'moments',
    'leases',
    'idle',
    'snapshots',
    'ranges',
    'elastic',
    'images',
    'everything',
  ],
  counters,
  cluster: (random) => ({ partitions: 2 + random.below(4), clients: 4 }),
  begin(run) {
    const writes: Write[] = [];
    const backUp = async ({ node }: ModelProcess): Promise<void> => {
      const completeMs = run.nowMs();
      const backup = await received(node.backup());
      await checkRestore(run, writes, { source: await singleSource(backup), completeMs });
      run.count('backups');
      if (backup.manifest.partitions.some((each) => each.baseIndex)) run.count('entries');
    };
    return {
      ...writing(run, writes),
      async actor(process) {
        for (;;) {
          await process.sleep(process.random.below(200));
          if (run.isOver) return;
          if (process.random.below(4) === 0) handOver(process);
          await backUp(process).catch((error: unknown) => {
            if (!isKommanderError(error) || error.code === 'BACKUP_CORRUPT') throw error;
            run.count('failed');
          });
        }
      },
      async finish(processes) {
        // A backup asks a quorum of each partition itself, and a cluster can be at rest while two
        // followers still have a dead connection.
        await run.sleep(reconnectedMs);
        const process = processes.find(({ node }) => node.status().state === 'running');
        // Its actor may still be making a backup.
        for (let isDone = false; process !== undefined && !isDone; await run.sleep(100)) {
          isDone = true;
          await within(process, () => backUp(process)).catch((error: unknown) => {
            if (!isKommanderError(error, 'QUEUE_FULL')) throw error;
            isDone = false;
          });
        }
      },
    };
  },
};

/** Gives the fault of a stale leader its occasion. */
function handOver({ node, random }: ModelProcess): void {
  const { partitions, roster } = node.status();
  const led = partitions.filter(({ role }) => role === 'leader');
  if (led.length === 0 || roster.length === 0) return;
  const { nodeId } = oneOf(random, roster);
  node.transferLeadership(oneOf(random, led).partitionId, nodeId).catch((error: unknown) => {
    if (!isKommanderError(error)) throw error;
  });
}

export async function received(stream: AsyncIterable<Uint8Array>): Promise<SingleBackup> {
  const files = new Map<string, Uint8Array[]>();
  let pieces: Uint8Array[] = [];
  let manifest: Uint8Array | undefined;
  for await (const { kind, bytes } of framesOf(stream)) {
    if (kind === FrameKind.manifest) manifest = bytes;
    else if (kind === FrameKind.bytes) pieces.push(bytes);
    else {
      pieces = [];
      files.set(utf8Text(bytes), pieces);
    }
  }
  return {
    manifest: decodeManifest(must(manifest, 'a backup ends with its manifest')),
    manifestHash: '',
    async *pieces({ file }) {
      yield* files.get(file) ?? [];
    },
  };
}
