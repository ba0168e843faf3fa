// Reads back what the newest cut needs. A listing shows that an object is there, but not that it
// is sound, and one damaged object makes every cut useless until there are new bases
// (docs/internals/backups.md#the-place).

import { isKommanderError } from '../base/errors.ts';
import { pause } from '../ports/pauses.ts';
import type { Chain, Head } from './chain.ts';
import { recordName } from './format.ts';
import { isStateSound, isTooLongToList } from './losses.ts';
import { type Objects, unlessDamaged } from './objects.ts';
import { RecordReader } from './record-reader.ts';
import { neededStates, tailSequence } from './retention.ts';

/** The pause after a pass grows with what it has read, so that the cost has a bound. */
const pauses = {
  /** Also before the first pass, so that a short-lived shipper makes none. */
  msMin: 15_000,
  /** At most 520,000 reads in 30 days. */
  msPerObject: 5_000,
  /** About 10 GB in 30 days, unless `msMax` ends the pause. */
  bytesPerMs: 4,
  msMax: 7 * 86_400_000,
  /** After a pass that has not come to its end. */
  unfinishedMsMax: 3_600_000,
} as const;

/**
 * Runs until the signal of the chain's objects is aborted, and never rejects.
 *
 * @param onDamaged is called with the name of an object that could not be read
 */
export async function keepVerifying(
  chain: Chain,
  onDamaged: (name: string) => void,
): Promise<void> {
  const { origin } = chain;
  const { clock, signal } = chain.objects;
  for (let pauseMs: number = pauses.msMin; ; ) {
    await pause(clock, Math.max(pauses.msMin, Math.ceil(pauseMs)), { signal });
    if (signal.aborted) return;
    const { head, broken, awaited } = chain;
    pauseMs = 0;
    if (head === undefined || broken.size + awaited.size > 0) continue;
    const objects = counted(chain.objects, (costMs) => (pauseMs += costMs));
    let pauseMsMax: number = pauses.unfinishedMsMax;
    try {
      const damaged = await firstDamaged(chain, head, objects);
      if (damaged === undefined) pauseMsMax = pauses.msMax;
      else onDamaged(damaged);
    } catch (error) {
      const level = isKommanderError(error) ? 'warn' : 'error';
      if (!signal.aborted)
        origin.observe({ level, name: 'backup-not-verified', fields: { error } });
    }
    pauseMs = Math.min(pauseMs, pauseMsMax);
  }
}

async function firstDamaged(
  chain: Chain,
  head: Head,
  objects: Objects,
): Promise<string | undefined> {
  for (const name of neededStates(head)) if (!(await isStateSound(objects, name))) return name;
  if (isTooLongToList(chain, head)) return undefined;
  const reader = new RecordReader(objects);
  for (let sequence = tailSequence(head); sequence <= head.sequence; sequence++)
    if ((await unlessDamaged(reader.encoded(sequence))) === undefined) return recordName(sequence);
  return undefined;
}

/**
 * Reports how much pause each request adds. Failed calls are repeated, so that an outage does not
 * make a long pass begin again.
 */
function counted(objects: Objects, onCost: (costMs: number) => void): Objects {
  const { store } = objects;
  async function* measured(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const piece of pieces) {
      onCost(piece.byteLength / pauses.bytesPerMs);
      yield piece;
    }
  }
  return {
    ...objects,
    mayRepeat: () => true,
    store: {
      ...store,
      async get(name, call) {
        const pieces = await store.get(name, call);
        onCost(pauses.msPerObject);
        return pieces && measured(pieces);
      },
      async list(prefix, call) {
        const page = await store.list(prefix, call);
        // A listing costs as much as twelve reads.
        onCost(12 * pauses.msPerObject);
        return page;
      },
    },
  };
}
