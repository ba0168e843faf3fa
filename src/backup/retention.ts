// Looks after the store now and then: checks that it still has what the newest cut needs, and
// deletes what no kept cut needs. A record gives up the old cuts first, and their objects go one
// sweep later, so a crash at any step leaves every listed time restorable.

import { isKommanderError } from '../base/errors.ts';
import { type Chain, type Head, runMsOf } from './chain.ts';
import {
  type BackupRecord,
  type Base,
  lastCutSequence,
  layoutCodec,
  pieceName,
  recordName,
  recordsPrefix,
  sequenceIn,
  statesPrefix,
} from './format.ts';
import { deleteObject, getObject, getRecord, namesIn } from './objects.ts';
import type { CutPlace } from './spans.ts';

const sweepMsMax = 3_600_000;
const deletionsMax = 8;
/** The records among which the first one to keep is chosen. */
const candidatesMax = 65_536;

export function sweepIntervalMs(keepMs: number): number {
  return Math.min(sweepMsMax, keepMs / 8);
}

export interface Swept {
  /** An object that the newest cut needs, and the store lacks. */
  readonly missing: string | undefined;
  /** The first cut to keep, if there are earlier ones. */
  readonly floor: CutPlace | undefined;
}

/**
 * The names are not kept, because a backup may have millions.
 * @throws BACKUP_CORRUPT, BACKUP_STORE_FAILED, ABORTED
 */
export async function sweep(chain: Chain, head: Head): Promise<Swept> {
  const { objects } = chain;
  const firstSequence = head.spans[0]?.fromSequence ?? head.sequence;
  const step = Math.ceil((head.sequence + 1 - firstSequence) / candidatesMax);
  const isNeedless = await needlessRule(chain, head);
  const unseen = new Set([head.layout, ...head.bases.flatMap(pieceNames)]);
  // The records are listed from the newest down, so this stops above the first one that is missing.
  let unseenSequence = head.sequence;
  const candidates: number[] = [];
  const needless: string[] = [];
  const deleteNeedless = (): Promise<unknown> =>
    Promise.all(needless.splice(0).map((name) => deleteObject(objects, name)));
  for (const prefix of [recordsPrefix, statesPrefix]) {
    for await (const name of namesIn(objects, prefix)) {
      const sequence = sequenceIn(name) ?? Infinity;
      unseen.delete(name);
      if (isNeedless(name, sequence) && needless.push(name) === deletionsMax)
        await deleteNeedless();
      if (prefix !== recordsPrefix || sequence > head.sequence) continue;
      if (sequence === unseenSequence) unseenSequence -= 1;
      if (sequence >= firstSequence && (head.sequence - sequence) % step === 0)
        candidates.push(sequence);
    }
  }
  await deleteNeedless();
  const fromSequences = [head.sequence, ...head.tails.map((tail) => tail.fromSequence)];
  if (fromSequences.some((from) => from <= unseenSequence)) unseen.add(recordName(unseenSequence));
  const [missing] = unseen;
  if (missing !== undefined) return { missing, floor: undefined };
  return { missing, floor: await floorAmong(chain, head, candidates.reverse()) };
}

function pieceNames(base: Base): string[] {
  return Array.from({ length: base.pieceCount }, (_, at) => pieceName(base, at));
}

/** Tells the objects that no listed cut needs. */
async function needlessRule(
  { objects }: Chain,
  { spans: [span] }: Head,
): Promise<(name: string, sequence: number) => boolean> {
  if (span === undefined) return () => false;
  try {
    const first = await getRecord(objects, span.fromSequence);
    const { bases } = await getObject(objects, first.layout, layoutCodec);
    const named = new Set([first.layout, ...bases.map(({ name }) => name)]);
    return (name, sequence) =>
      sequence < first.neededSequence && !named.has(name.replace(/\/\d+$/, ''));
  } catch (error) {
    if (!isKommanderError(error, 'BACKUP_CORRUPT')) throw error;
    // Nobody knows what the first cut needs. It will be given up in time.
    return () => false;
  }
}

/** The cut that stood for the time `keep` ago. */
async function floorAmong(
  chain: Chain,
  { spans }: Head,
  sequences: readonly number[],
): Promise<CutPlace | undefined> {
  let old: BackupRecord | undefined;
  for (let [low, high] = [0, sequences.length - 1]; low <= high; ) {
    const middle = (low + high) >> 1;
    const record = await getRecord(chain.objects, sequences[middle] ?? 0);
    if (isOld(chain, record)) [old, low] = [record, middle + 1];
    else high = middle - 1;
  }
  const cutSequence = old === undefined ? 0 : lastCutSequence(old);
  const span = spans.findLast(({ fromSequence }) => fromSequence <= cutSequence);
  const sequence = Math.min(cutSequence, span?.throughSequence ?? 0);
  if (sequence <= (spans[0]?.fromSequence ?? 0)) return undefined;
  const [first] = (await getRecord(chain.objects, sequence)).cuts;
  return first && { sequence, timeMs: first.timeMs };
}

/** By both kinds of clock, so that a wrong wall clock deletes nothing. */
function isOld(chain: Chain, { runMs, writtenMs }: BackupRecord): boolean {
  const ageMs = Math.min(runMsOf(chain) - runMs, chain.origin.clock.wallMs() - writtenMs);
  return ageMs >= chain.keepMs;
}
