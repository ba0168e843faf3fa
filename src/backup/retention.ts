// Looks after the store now and then: checks that it still has what the newest cut needs, and
// deletes what no kept cut needs. A record gives up the old cuts first, and their objects go one
// sweep later, so a crash at any step leaves every listed time restorable.

import { type Chain, type Head, runMsOf } from './chain.ts';
import {
  type BackupRecord,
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

export function sweepIntervalMs(keepMs: number): number {
  return Math.min(sweepMsMax, keepMs / 8);
}

export interface Swept {
  /** An object that the newest cut needs, and the store lacks. */
  readonly missing: string | undefined;
  /** The first cut to keep, if there are earlier ones. */
  readonly floor: CutPlace | undefined;
}

/** @throws BACKUP_CORRUPT, BACKUP_STORE_FAILED, ABORTED */
export async function sweep(chain: Chain, head: Head): Promise<Swept> {
  const names = new Set<string>();
  for (const prefix of [recordsPrefix, statesPrefix])
    for await (const name of namesIn(chain.objects, prefix)) names.add(name);
  const missing = neededBy(head).find((name) => !names.has(name));
  const firstSequence = head.spans[0]?.fromSequence;
  if (missing !== undefined || firstSequence === undefined) return { missing, floor: undefined };
  const sequences: number[] = [];
  for (let sequence = firstSequence; sequence <= head.sequence; sequence++)
    if (names.has(recordName(sequence))) sequences.push(sequence);
  // Nobody knows what the first cut needs if its record is lost; it will be given up in time.
  if (sequences[0] === firstSequence) await deleteBefore(chain, firstSequence, names);
  return { missing, floor: await floorAmong(chain, head, sequences) };
}

function neededBy({ layout, bases, tails, sequence }: Head): string[] {
  const fromSequence = tails.reduce((min, tail) => Math.min(min, tail.fromSequence), sequence);
  return [
    layout,
    ...bases.flatMap((base) =>
      Array.from({ length: base.pieceCount }, (_, at) => pieceName(base, at)),
    ),
    ...Array.from({ length: sequence + 1 - fromSequence }, (_, at) => recordName(sequence - at)),
  ];
}

async function deleteBefore(
  { objects }: Chain,
  firstSequence: number,
  names: ReadonlySet<string>,
): Promise<void> {
  const first = await getRecord(objects, firstSequence);
  const { bases } = await getObject(objects, first.layout, layoutCodec);
  const named = new Set([first.layout, ...bases.map(({ name }) => name)]);
  const unneeded = [...names].filter(
    (name) =>
      (sequenceIn(name) ?? Infinity) < first.neededSequence &&
      !named.has(name.replace(/\/\d+$/, '')),
  );
  for (let at = 0; at < unneeded.length; at += deletionsMax)
    await Promise.all(unneeded.slice(at, at + deletionsMax).map((n) => deleteObject(objects, n)));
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
