// Reports which times of a backup can be restored. `listBackup` relies on listings of the backup's
// objects. `checkBackup` reads every object that any recovery point needs, each once.
//
// A single backup has one recovery point. A continuous backup is a chain of records, numbered by
// `sequence`, which hold log entries and cuts (docs/internals/backups.md#the-shipper). A cut is a
// recovery point: a time, and an index for each partition. To be restored, it needs two things of
// each partition:
//
// - its base, a full copy. The bases are listed in the layout that the cut's record names.
// - its tail, the entries from the base to the cut's index, without a hole.
//
// The newest record (`head`) lists the spans, the unbroken series of cuts that should be
// restorable. Damage may divide a span into several periods.

import { type Base, type Layout, layoutCodec, recordName, type Span } from '../../backup/format.ts';
import {
  getObject,
  isDamage,
  type Objects,
  problemOf,
  unlessDamaged,
} from '../../backup/objects.ts';
import { RecordReader } from '../../backup/record-reader.ts';
import { restorableTimes } from '../../backup/restorable-times.ts';
import { type Period, periodsOf } from '../../backup/spans.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import { basePieces, decodeRecordEntries } from './continuous-source.ts';
import { openBackup } from './directory.ts';
import { buildsFrom, mergeNeededBuilds, type NeededBuilds } from './needed-builds.ts';
import { type BackupSource, keptAlive, type OpenedBackup, openBackupAt } from './open-backup.ts';
import { singleSource } from './single-source.ts';
import { checkSource } from './source.ts';

export interface Listing {
  readonly clusterId: string;
  /**
   * The times that can be restored, with the gaps between them. The last ends with the newest
   * recovery point.
   */
  readonly periods: readonly Period[];
  /** Present if the newest records are damaged, so that their cuts are not listed. */
  readonly damage?: string;
  /** Present if other times are left out, because an object that they need is gone. */
  readonly loss?: string;
}

/** The periods are those whose cuts were found intact. */
export interface Check extends Listing {
  readonly cutCount: number;
  readonly damagedCount: number;
  /** The first `problemsMax` problems. */
  readonly problems: readonly string[];
  /**
   * The builds (bundled service code) that any of its recovery points needs; absent if there are
   * none.
   */
  readonly builds?: readonly NeededBuilds[];
}

const problemsMax = 20;

/**
 * The times that the newest record lists, and whose objects are there.
 * @throws INVALID_OPTION, BACKUP_CORRUPT, BACKUP_STORE_FAILED
 */
export function listBackup(backupSource: BackupSource): Promise<Listing> {
  return keptAlive(async () => listingOf(await openBackupAt(backupSource, true)));
}

async function listingOf(backup: OpenedBackup): Promise<Listing> {
  if (backup.kind === 'continuous') {
    const { objects, head, damage } = backup;
    const { periods, lossError } = await restorableTimes(objects, head);
    const troubles = {
      ...(damage && { damage }),
      ...(lossError && { loss: problemOf(lossError) }),
    };
    return { clusterId: head.clusterId, periods, ...troubles };
  }
  const { clusterId, timestamp } = (await openBackup(backup.directory)).manifest;
  const timeMs = timestampWallMs(timestamp);
  return { clusterId, periods: [{ fromMs: timeMs, untilMs: timeMs }] };
}

/** @throws as `listBackup`; BACKUP_CORRUPT also for any damage to a single backup */
export function checkBackup(
  backupSource: BackupSource,
  onProgress?: (share: number) => void,
): Promise<Check> {
  return keptAlive(async () => {
    const backup = await openBackupAt(backupSource, true);
    if (backup.kind === 'continuous') {
      const { head, damage } = backup;
      const objects = { ...backup.objects, newestName: () => recordName(head.sequence) };
      const check = await checkSpans(objects, head.spans, onProgress);
      const problems = [damage ?? [], check.problems].flat();
      return { clusterId: head.clusterId, ...check, problems };
    }
    const listing = await listingOf(backup);
    const source = await singleSource(await openBackup(backup.directory));
    await checkSource(source);
    const builds = buildsFrom(source.map, source.copies.slice(1));
    const found = { cutCount: 1, damagedCount: 0, problems: [] };
    return { ...listing, ...found, ...(builds.length > 0 && { builds }) };
  });
}

/** What a check knows after the records that it has read so far. */
interface CheckProgress {
  readonly objects: Objects;
  readonly problems: string[];
  /** For each partition, the last stretch of entries that has no hole. */
  readonly logs: Map<PartitionId, { readonly afterIndex: LogIndex; index: LogIndex }>;
  /** The sequence number of the last record that could not be read. */
  lostSequence: number;
  /** The layout that was read last. `intact` is undefined if it or one of its bases is damaged. */
  layout: { readonly name: string; readonly intact: Layout | undefined } | undefined;
  /** Whether each base is intact, by its name. */
  readonly bases: Map<string, boolean>;
  /** The builds that the intact layouts need. */
  builds: readonly NeededBuilds[];
}

/** Reads every object that the cuts of these spans need, and reports which cuts can be restored. */
export async function checkSpans(
  objects: Objects,
  spans: readonly Span[],
  onProgress?: (share: number) => void,
): Promise<Omit<Check, 'clusterId'>> {
  const progress: CheckProgress = {
    objects,
    problems: [],
    logs: new Map(),
    lostSequence: 0,
    layout: undefined,
    bases: new Map(),
    builds: [],
  };
  const firstSequence = spans[0]?.fromSequence;
  const lastSequence = spans.at(-1)?.throughSequence;
  const reader = new RecordReader(objects);
  const firstRecord = await unlessDamaged(reader.get(firstSequence ?? 1));
  // The first cut may need entries from earlier records, back to `neededSequence`.
  const fromSequence = firstRecord?.neededSequence ?? firstSequence ?? 1;
  const periods: { readonly span: Span; readonly fromMs: number; untilMs: number }[] = [];
  let cutCount = 0;
  let damagedCount = 0;
  let sequence = fromSequence - 1;
  // After damage, the next intact cut begins a new period.
  let isAfterDamage = false;
  for (const fetched of reader.readRange({ fromSequence, throughSequence: lastSequence ?? 0 })) {
    sequence += 1;
    onProgress?.((sequence + 1 - fromSequence) / ((lastSequence ?? 0) + 1 - fromSequence));
    const record = await notingDamage(progress, async () => {
      for (const { partitionId, runs } of (await fetched).logs)
        for await (const run of decodeRecordEntries(runs, sequence))
          noteRun(progress, partitionId, run);
      return fetched;
    });
    if (record === undefined) {
      progress.lostSequence = sequence;
      isAfterDamage = true;
    }
    for (const { timeMs, indexes } of record?.cuts ?? []) {
      const span = spans.find((each) => isWithin(each, sequence, timeMs));
      if (span === undefined || record === undefined) continue;
      const bases = (await intactLayout(progress, record.layout))?.bases;
      const baseIndexes = new Map(bases?.map(({ partitionId, index }) => [partitionId, index]));
      // A partition's tail is intact if it begins after the last unreadable record, and the entries
      // read so far reach without a hole from its base to its index in the cut.
      const hasEntries = record.tails.every(({ partitionId, fromSequence: from }, at) => {
        const { afterIndex = Infinity, index = 0 } = progress.logs.get(partitionId) ?? {};
        const reachesBase = afterIndex <= (baseIndexes.get(partitionId) ?? 0);
        return from > progress.lostSequence && reachesBase && index >= (indexes[at] ?? Infinity);
      });
      cutCount += 1;
      const lastPeriod = periods.at(-1);
      const untilMs = timeMs === span.throughMs ? span.untilMs : timeMs;
      const isDamaged = bases === undefined || !hasEntries;
      if (isDamaged) damagedCount += 1;
      else if (lastPeriod?.span === span && !isAfterDamage) lastPeriod.untilMs = untilMs;
      else periods.push({ span, fromMs: timeMs, untilMs });
      isAfterDamage = isDamaged;
    }
  }
  const { problems, builds } = progress;
  if (damagedCount > 0 && problems.length === 0) problems.push('the entries have a hole');
  const intactPeriods = periods.map(({ fromMs, untilMs }) => ({ fromMs, untilMs }));
  return {
    periods: problems.length > 0 ? intactPeriods : periodsOf(intactPeriods),
    cutCount,
    damagedCount,
    problems,
    ...(builds.length > 0 && { builds }),
  };
}

function isWithin(span: Span, sequence: number, timeMs: number): boolean {
  if (sequence < span.fromSequence || sequence > span.throughSequence) return false;
  return timeMs >= span.fromMs && timeMs <= span.throughMs;
}

/** Extends a partition's stretch of entries by a batch, or begins a new stretch after a hole. */
function noteRun(
  { logs }: CheckProgress,
  id: PartitionId,
  run: readonly { index: LogIndex }[],
): void {
  const afterIndex = (run[0]?.index ?? 0) - 1;
  const log = logs.get(id);
  const start = log?.index === afterIndex ? log.afterIndex : afterIndex;
  logs.set(id, { afterIndex: start, index: afterIndex + run.length });
}

async function intactLayout(progress: CheckProgress, name: string): Promise<Layout | undefined> {
  if (progress.layout?.name === name) return progress.layout.intact;
  let layout = await notingDamage(progress, () => getObject(progress.objects, name, layoutCodec));
  for (const base of layout?.bases ?? [])
    if (!(await isBaseIntact(progress, base))) layout = undefined;
  progress.layout = { name, intact: layout };
  if (layout)
    progress.builds = mergeNeededBuilds([
      ...progress.builds,
      ...buildsFrom(layout.map, layout.bases),
    ]);
  return layout;
}

async function isBaseIntact(progress: CheckProgress, base: Base): Promise<boolean> {
  const read = async (): Promise<boolean> => {
    for await (const _ of basePieces(progress.objects, base, (bytes) => bytes));
    return true;
  };
  const isIntact = progress.bases.get(base.name) ?? (await notingDamage(progress, read)) ?? false;
  progress.bases.set(base.name, isIntact);
  return isIntact;
}

/** The result of `read`. If that hits damage, notes the problem and returns undefined. */
async function notingDamage<Value>(
  { problems }: CheckProgress,
  read: () => Promise<Value>,
): Promise<Value | undefined> {
  try {
    return await read();
  } catch (error) {
    if (!isDamage(error)) throw error;
    // Old records are merged into larger objects. If one is damaged, all its records report the
    // same problem, so list it once.
    const problem = problemOf(error);
    if (problems.length < problemsMax && !problems.includes(problem)) problems.push(problem);
    return undefined;
  }
}
