// Tells which times of a continuous backup can really be restored. The backup is a chain of
// numbered records with log entries and cuts (recovery points). The newest record, the head, lists
// the restorable cuts as spans (unbroken series). But objects may have vanished since, for example
// through a lifecycle rule of the bucket. This file subtracts the cuts that need such an object,
// and reads little besides listings and layouts. So only `backup check` finds a corrupt byte.
//
// A cut needs its record's layout (an object that lists the partition map and the bases), the
// pieces (chunks) of each base (a full copy of a partition), and all records since those bases. So:
//
// 1. The records are listed. A range of missing ones is a hole.
// 2. The records are divided into stretches: ranges that share one layout.
// 3. A missing layout or piece, or a hole, gives a loss: a range of records whose cuts are
// unusable.
// 4. What remains of the spans is converted from record numbers to times.

import { assert } from '../base/assert.ts';
import type { KommanderError } from '../base/errors.ts';
import { hasRecord, listBundles, type SequenceRange, singleRecordsIn } from './bundles.ts';
import {
  type BackupRecord,
  type Base,
  layoutCodec,
  pieceCodec,
  pieceName,
  previousLayoutSequence,
  recordName,
  type Span,
  sequenceIn,
  statesPrefix,
} from './format.ts';
import {
  damagedObject,
  getObject,
  isDamage,
  namesIn,
  type Objects,
  probeObject,
  unlessDamaged,
} from './objects.ts';
import { fetchedAhead, RecordReader } from './record-reader.ts';
import { firstNeededSequence, pieceNames } from './retention.ts';
import { type Period, periodsOf } from './spans.ts';

/** The times that can be restored. */
export interface RestorableTimes {
  readonly periods: Period[];
  /** What is wrong with the newest object whose loss makes some times unrestorable. */
  readonly lossError: KommanderError | undefined;
}

/** Cached results of one listing. The next listing reuses them unless an object has vanished. */
export interface Findings {
  /** The layouts and pieces in the store. */
  names: ReadonlySet<string>;
  /** By the name of a layout or base; the result is undefined if it has all its objects. */
  readonly losses: Map<string, Promise<KommanderError | undefined>>;
  /** The name of a record's layout, by the record's sequence. */
  readonly layouts: Map<number, string>;
}

/** Consecutive records that have one layout. */
interface RecordRange extends SequenceRange {
  readonly layout: string;
}

/** Consecutive records whose cuts cannot be restored. */
interface Loss extends SequenceRange {
  readonly error: KommanderError;
}

/** The working state of one call of `restorableTimes`. */
interface Survey {
  readonly objects: Objects;
  readonly head: BackupRecord;
  readonly reader: RecordReader;
  readonly findings: Findings;
  /** The records up to the head that the store lacks, in ascending order. */
  readonly holes: readonly SequenceRange[];
  readonly losses: Loss[];
}

/** For a first listing. */
export function noFindings(): Findings {
  return { names: new Set(), losses: new Map(), layouts: new Map() };
}

/**
 * @param findings is brought up to date. After a failure, it must not be used again
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function restorableTimes(
  baseObjects: Objects,
  head: BackupRecord,
  findings: Findings = noFindings(),
): Promise<RestorableTimes> {
  const { spans } = head;
  const [fromSequence, throughSequence] = [spans[0]?.fromSequence, spans.at(-1)?.throughSequence];
  if (fromSequence === undefined || throughSequence === undefined)
    return { periods: [], lossError: undefined };
  const objects = { ...baseObjects, newestName: () => recordName(head.sequence) };
  const names = new Set<string>();
  for await (const name of namesIn(objects, statesPrefix)) names.add(name);
  if ([...findings.names].some((name) => !names.has(name))) findings.losses.clear();
  findings.names = names;
  const survey: Survey = {
    objects,
    head,
    findings,
    ...(await listRecords(objects, head)),
    losses: [],
  };
  const listedRange = { fromSequence, throughSequence };
  const stretches = await stretchesOf(survey, listedRange);
  await findLostBases(survey, stretches);
  await findLostEntries(survey, stretches);
  const losses = survey.losses
    .filter((loss) => spans.some((span) => overlap(span, loss) !== undefined))
    .sort((a, b) => a.fromSequence - b.fromSequence);
  const periods: Period[] = [];
  // `periodsOf` joins periods that are only seconds apart. Call it for each intact range
  // separately, or it would hide a short loss.
  for (const range of subtractRanges(listedRange, losses)) {
    const parts: Period[] = [];
    for (const span of spans) parts.push(...(await partWithin(survey, span, range)));
    periods.push(...periodsOf(parts));
  }
  return { periods, lossError: losses.at(-1)?.error };
}

async function listRecords(
  objects: Objects,
  { sequence: throughSequence }: BackupRecord,
): Promise<Pick<Survey, 'reader' | 'holes'>> {
  const all = { fromSequence: 1, throughSequence };
  const stored: { fromSequence: number; throughSequence: number }[] = [];
  // Old records are merged into bundles (objects with many records), and then deleted. List the
  // single records first: one that is merged meanwhile is then found in the listing of bundles.
  for await (const sequence of singleRecordsIn(objects, all)) {
    const last = stored.at(-1);
    if (last?.fromSequence === sequence + 1) last.fromSequence = sequence;
    else stored.push({ fromSequence: sequence, throughSequence: sequence });
  }
  const bundles = await listBundles(objects);
  const ranges = [...stored, ...bundles].sort((a, b) => a.fromSequence - b.fromSequence);
  return { reader: new RecordReader(objects, bundles), holes: subtractRanges(all, ranges) };
}

/**
 * Divides the records into stretches, from the newest down. A layout's name has the number of its
 * first record, which is where its stretch begins.
 */
async function stretchesOf(survey: Survey, listed: SequenceRange): Promise<RecordRange[]> {
  const { findings, holes } = survey;
  const layouts = [...findings.names].filter((name) => name.includes('-layout-'));
  const bySequence = Map.groupBy(layouts, sequenceIn);
  const stretches: RecordRange[] = [];
  let previousLayout: string | undefined;
  for (let throughSequence = listed.throughSequence; throughSequence >= listed.fromSequence;) {
    const hole = holes.find((each) => hasRecord(each, throughSequence));
    const layout = previousLayout ?? (hole ? undefined : await layoutAt(survey, throughSequence));
    const start = layout === undefined ? hole?.fromSequence : sequenceIn(layout);
    const fromSequence = Math.min(start ?? Infinity, throughSequence);
    if (layout !== undefined) stretches.push({ fromSequence, throughSequence, layout });
    // A layout's name gives the sequence of the previous layout, which saves reading a record. But
    // if a deposed shipper has left a second layout with that sequence, the record must be read.
    const previousSequence = previousLayoutSequence(layout ?? '');
    const candidates = previousSequence === undefined ? [] : bySequence.get(previousSequence);
    previousLayout = candidates?.length === 1 ? candidates[0] : undefined;
    throughSequence = fromSequence - 1;
  }
  return stretches;
}

async function layoutAt(survey: Survey, sequence: number): Promise<string | undefined> {
  const { layouts } = survey.findings;
  const layout = layouts.get(sequence) ?? (await recordAt(survey, sequence))?.layout;
  if (layout !== undefined) layouts.set(sequence, layout);
  return layout;
}

/** Undefined for a record that cannot be read, which is noted as a loss. */
async function recordAt(survey: Survey, sequence: number): Promise<BackupRecord | undefined> {
  if (sequence === survey.head.sequence) return survey.head;
  try {
    return await survey.reader.get(sequence);
  } catch (error) {
    if (!isDamage(error)) throw error;
    survey.losses.push({ fromSequence: sequence, throughSequence: sequence, error });
    return undefined;
  }
}

/** Adds a loss for each stretch whose layout, or a piece of one of its bases, is lost. */
async function findLostBases(survey: Survey, stretches: readonly RecordRange[]): Promise<void> {
  const { losses } = survey;
  const check = async (at: number): Promise<Loss[]> => {
    const stretch = stretches[at];
    const error = stretch && (await lossOfLayout(survey, stretch.layout));
    return stretch && error ? [{ ...stretch, error }] : [];
  };
  const all = { fromSequence: 0, throughSequence: stretches.length - 1 };
  for (const checked of fetchedAhead(all, check)) losses.push(...(await checked));
}

/**
 * Adds a loss for the cuts that need entries from a missing record. A cut needs all records from
 * some oldest one (`neededSequence`) up to its own, and learning that number costs a read. But the
 * number never decreases from one cut to the next. So the stretches are visited oldest first, with
 * the last number read as a lower bound. A stretch with no hole between that bound and its own end
 * is intact, and needs no read.
 */
async function findLostEntries(survey: Survey, stretches: readonly RecordRange[]): Promise<void> {
  const { objects, holes, losses } = survey;
  for (const hole of holes) losses.push({ ...hole, error: missingRecordError(objects, hole) });
  let neededSequence = 0;
  for (const stretch of stretches.toReversed()) {
    const { throughSequence } = stretch;
    const firstHole = (): SequenceRange | undefined =>
      holes.find((hole) => overlap(hole, { fromSequence: neededSequence, throughSequence }));
    if (firstHole() === undefined) continue;
    // Within a stretch, a later record needs all that an earlier one needs.
    const lastStoredRange = subtractRanges(stretch, holes).at(-1);
    const record = lastStoredRange && (await recordAt(survey, lastStoredRange.throughSequence));
    if (record !== undefined) neededSequence = firstNeededSequence(record);
    const hole = firstHole();
    if (hole === undefined) continue;
    const fromSequence = Math.max(hole.fromSequence, stretch.fromSequence);
    losses.push({ fromSequence, throughSequence, error: missingRecordError(objects, hole) });
  }
}

function lossOfLayout(survey: Survey, name: string): Promise<KommanderError | undefined> {
  return lossOf(survey, name, async () => {
    for (const base of (await getObject(survey.objects, name, layoutCodec)).bases) {
      const loss = await lossOf(survey, `${base.name} ${base.pieceCount}`, () =>
        checkBase(survey, base),
      );
      if (loss !== undefined) throw loss;
    }
  });
}

async function checkBase({ objects, findings: { names } }: Survey, base: Base): Promise<void> {
  const first = pieceName(base, 0);
  const lost = [first, ...pieceNames(base)].find((name) => !names.has(name));
  if (lost !== undefined) throw damagedObject(objects, lost, 'is missing');
  await probeObject(objects, first);
  if (base.pieceCount > 0) return;
  // A layout that was written during the upload lacks the number of pieces. The last piece has it.
  let at = 0;
  while (names.has(pieceName(base, at + 1))) at += 1;
  if ((await getObject(objects, pieceName(base, at), pieceCodec)).pieceCount === 0)
    throw damagedObject(objects, pieceName(base, at + 1), 'is missing');
}

/** Runs `check` once for each key, and caches the damage error that it throws, if any. */
function lossOf(
  { findings: { losses } }: Survey,
  key: string,
  check: () => Promise<void>,
): Promise<KommanderError | undefined> {
  const caught = (error: unknown): KommanderError => {
    if (!isDamage(error)) throw error;
    return error;
  };
  const loss = losses.get(key) ?? check().then(() => undefined, caught);
  losses.set(key, loss);
  return loss;
}

/** The times of those cuts of a span that are in a range of records; at most one period. */
async function partWithin({ reader }: Survey, span: Span, range: SequenceRange): Promise<Period[]> {
  const part = overlap(span, range);
  if (part === undefined) return [];
  let fromMs = part.fromSequence === span.fromSequence ? span.fromMs : undefined;
  for (let at = part.fromSequence; fromMs === undefined && at <= part.throughSequence; at++)
    fromMs = (await unlessDamaged(reader.get(at)))?.cuts[0]?.timeMs;
  let untilMs = part.throughSequence === span.throughSequence ? span.untilMs : undefined;
  for (let at = part.throughSequence; untilMs === undefined && at >= part.fromSequence; at--)
    untilMs = (await unlessDamaged(reader.get(at)))?.timeMs;
  return fromMs === undefined || untilMs === undefined ? [] : [{ fromMs, untilMs }];
}

function missingRecordError(objects: Objects, { throughSequence }: SequenceRange): KommanderError {
  return damagedObject(objects, recordName(throughSequence), 'is missing');
}

function overlap(one: SequenceRange, other: SequenceRange): SequenceRange | undefined {
  const fromSequence = Math.max(one.fromSequence, other.fromSequence);
  const throughSequence = Math.min(one.throughSequence, other.throughSequence);
  return fromSequence <= throughSequence ? { fromSequence, throughSequence } : undefined;
}

/** @param others by ascending first record; they may overlap */
function subtractRanges(all: SequenceRange, others: readonly SequenceRange[]): SequenceRange[] {
  const ranges: SequenceRange[] = [];
  let { fromSequence } = all;
  let lastStart = 0;
  for (const other of [...others, { fromSequence: Infinity, throughSequence: Infinity }]) {
    assert(other.fromSequence >= lastStart, 'the rows are in order');
    lastStart = other.fromSequence;
    const range = overlap(all, { fromSequence, throughSequence: other.fromSequence - 1 });
    if (range !== undefined) ranges.push(range);
    fromSequence = Math.max(fromSequence, other.throughSequence + 1);
  }
  return ranges;
}
