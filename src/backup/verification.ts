// Periodically reads back the objects that a continuous backup's newest recovery point needs: the
// bases (full copies of the partitions), the layout that lists them, and the records with the
// entries since. A listing shows that an object exists, but not that it is intact and readable, and
// one bad object makes every recovery point useless until there are new bases
// (docs/internals/backups.md#the-destination).

import { isKommanderError, type KommanderError } from '../base/errors.ts';
import { sleep } from '../base/sleep.ts';
import type { Chain, Head } from './chain.ts';
import { pieceName, recordName } from './format.ts';
import { getObject, isDamage, type Objects, probeObject } from './objects.ts';
import { RecordReader, wholeContent } from './record-reader.ts';
import { firstNeededSequence, neededStateNames } from './retention.ts';

/** The pause after a pass grows with what it has read, so that the cost has a bound. */
const pauses = {
  /** Also before the first pass, so that a node that writes the backup only briefly makes none. */
  msMin: 15_000,
  /** At most 520,000 reads in 30 days. */
  msPerObject: 5_000,
  /** About 10 GB in 30 days, unless `msMax` ends the pause. */
  bytesPerMs: 4,
  msMax: 7 * 86_400_000,
  /** The longest pause after a pass that ended early. */
  unfinishedMsMax: 3_600_000,
} as const;

/** At most 780,000 reads of one byte in 30 days. */
export const probeLimits = { intervalMs: 10_000, objectsMax: 3 } as const;

/** Where a loop of this file reports what it finds. */
export interface Reporting {
  /** An object is missing or damaged, or the store gives other objects but not this one. */
  onSuspect(name: string, damage: KommanderError): void;
  /**
   * A read has failed and is being retried. A call without an error means that the read has ended.
   */
  onRead(error?: KommanderError): unknown;
}

/**
 * Reads all that the newest recovery point needs, again and again. Runs until the signal of the
 * chain's objects is aborted, and never rejects.
 */
export async function keepVerifying(chain: Chain, reporting: Reporting): Promise<void> {
  const { clock, signal } = chain.objects;
  for (let pauseMs: number = pauses.msMin; ;) {
    await sleep(clock, Math.max(pauses.msMin, Math.ceil(pauseMs)), signal);
    if (signal.aborted) return;
    const head = completeHead(chain);
    pauseMs = 0;
    if (head === undefined) continue;
    const objects = withCostReports(withRetries(chain, reporting), (costMs) => (pauseMs += costMs));
    const isIntact = await tryReads(chain, reporting, fullReads(head, objects));
    pauseMs = Math.min(pauseMs, isIntact ? pauses.msMax : pauses.unfinishedMsMax);
  }
}

/**
 * Asks for the first byte of the layout and of each base, round-robin. That finds an archived
 * object, or a lost key or permission, long before the next pass over a large backup. Runs as
 * `keepVerifying` does.
 */
export async function keepProbing(chain: Chain, reporting: Reporting): Promise<void> {
  const { clock, signal, probe } = chain.objects;
  const objects = withRetries(chain, reporting);
  for (let turn = 0; probe !== undefined;) {
    await sleep(clock, probeLimits.intervalMs, signal);
    if (signal.aborted) return;
    const head = completeHead(chain);
    if (head === undefined) continue;
    const names = [head.layout, ...head.bases.map((base) => pieceName(base, 0))];
    if (turn >= names.length) turn = 0;
    const due = names.slice(turn, turn + probeLimits.objectsMax);
    turn += due.length;
    const reads = due.map((name): Read => [name, () => probeObject(objects, name)]);
    await tryReads(chain, reporting, reads);
  }
}

/** The newest record, unless some partition needs a new base or is still uploading one. */
function completeHead({ head, brokenPartitions, awaitedUploads }: Chain): Head | undefined {
  return brokenPartitions.size + awaitedUploads.size > 0 ? undefined : head;
}

type Read = readonly [name: string, read: () => Promise<unknown>];

function* fullReads(head: Head, objects: Objects): Generator<Read, undefined> {
  for (const name of neededStateNames(head))
    yield [name, () => getObject(objects, name, wholeContent)];
  const reader = new RecordReader(objects);
  for (let sequence = firstNeededSequence(head); sequence <= head.sequence; sequence++)
    yield [recordName(sequence), () => reader.getEncoded(sequence)];
}

/** Reads up to the first object that is not intact. Returns whether all are. */
async function tryReads(
  { origin, objects }: Chain,
  reporting: Reporting,
  reads: Iterable<Read>,
): Promise<boolean> {
  for (const [name, read] of reads) {
    try {
      await read();
    } catch (error) {
      const level = isKommanderError(error) ? 'warn' : 'error';
      if (isDamage(error)) reporting.onSuspect(name, error);
      else if (!objects.signal.aborted)
        origin.observe({ level, name: 'backup-not-verified', fields: { error } });
      return false;
    } finally {
      reporting.onRead();
    }
  }
  return true;
}

/** While the whole store fails, calls are retried, so that a long pass need not begin again. */
function withRetries({ objects }: Chain, reporting: Reporting): Objects {
  return {
    ...objects,
    mayRetry(error) {
      reporting.onRead(error);
      return true;
    },
  };
}

/** Reports how much pause each request adds. */
function withCostReports(objects: Objects, onCost: (costMs: number) => void): Objects {
  const { store } = objects;
  async function* measured(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const piece of pieces) {
      onCost(piece.byteLength / pauses.bytesPerMs);
      yield piece;
    }
  }
  return {
    ...objects,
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
