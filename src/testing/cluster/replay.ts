// Tests new code against real traffic from a backup, and reports where it behaves differently.
// `from` is the deployed code, and `to` the new code. For each partition:
//
// 1. The deployed code restores the backup's snapshot, and replays the log up to the time `since`.
// 2. The new code gets a copy of that state, and migrates it.
// 3. Both run the remaining commands, at the same times and with the same random numbers, and
//    their outcomes are compared.
// 4. The migration runs once more, on the newest state.
//
// Each of the two machines is wrapped in a `Recorder`, which notes what every entry has done.

import { createReadStream } from 'node:fs';
import { mkdtemp, readFile, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { must } from '../../base/assert.ts';
import { encode } from '../../base/codec.ts';
import { invalidOption, isKommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { machinePart } from '../../node/shared/formats/snapshot-descriptor.ts';
import { commandsIn } from '../../offline/backup/commands.ts';
import { keptAlive } from '../../offline/backup/open-backup.ts';
import type { SourceCopy } from '../../offline/backup/source.ts';
import { removePath } from '../../ports/file-system.ts';
import {
  messagesType,
  type ServiceStep,
  serviceStepCodec,
  serviceStepType,
} from '../../ports/service-steps.ts';
import type { CommittedEntry, SnapshotBytes, StateMachine } from '../../ports/state-machine.ts';
import { commandOf, isConsumerStep } from '../../services/service/calls.ts';
import { isRowChange } from '../../services/service/corrections.ts';
import { inputAt } from '../../services/service/formats.ts';
import { aliasMin, type Versions } from '../../services/service/versions.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import {
  type Applied,
  type CommandOutcome,
  type Recorder,
  recorderOf,
} from './recorded-outcomes.ts';
import { checkWithoutBuilds, replayedVersions } from './replayed-builds.ts';
import { type BackupCheck, openTraffic } from './traffic.ts';
import { callIn, isAcceptedByDeployed, translateEntry } from './translation.ts';

/** The result of `replayBackup`: where the new code behaves otherwise than the deployed code. */
export interface ReplayReport {
  /**
   * From the first command that was compared to the recovery point. Some partitions may begin
   * later.
   */
  readonly since: Date;
  readonly until: Date;
  /** The commands and the timers that were compared. */
  readonly commandCount: number;
  readonly differenceCount: number;
  /** The first 100. A later one may follow from an earlier one in its partition. */
  readonly differences: readonly ReplayDifference[];
}

export interface ReplayDifference {
  readonly time: Date;
  readonly partitionId: number;
  readonly index: number;
  /** The command's name, or `apply`. */
  readonly command: string;
  readonly key: string;
  /**
   * The input of a call. For a timer, `timer` has its id instead; for a message, `timer` has its
   * position and sender.
   */
  readonly input?: unknown;
  readonly timer?: string;
  /** Undefined where a timer has not fired. */
  readonly from: CommandOutcome | undefined;
  readonly to: CommandOutcome | undefined;
}

const listedMax = 100;

interface Replay {
  readonly from: Versions;
  readonly to: Versions;
  /** Holds one state at a time, which may not fit into memory. */
  readonly file: string;
  /** Earlier commands only bring the old state up to date. */
  readonly wantedSinceMs: number;
  commandCount: number;
  differenceCount: number;
  readonly differences: ReplayDifference[];
  sinceMs: number;
}

interface Partition {
  /** The backup's description of the partition. */
  readonly copy: SourceCopy;
  /** The machine with the deployed code. */
  readonly old: Recorder;
  /** The machine with the new code. It exists from the first command that is compared. */
  next: Recorder | undefined;
  /** The last entry that was read. */
  index: number;
}

type EntryPosition = Omit<CommittedEntry, 'type' | 'data'>;

/** As `checkDeployment`. */
export function replayBackup(check: BackupCheck): Promise<ReplayReport> {
  return keptAlive(async () => {
    checkWithoutBuilds(check);
    const { buildRecords, contents, timestamp, timeMs, wantedSinceMs } = await openTraffic(check);
    const { from, to } = replayedVersions(check, buildRecords);
    const directory = await mkdtemp(join(tmpdir(), 'kommander-replay-'));
    const tally = { commandCount: 0, differenceCount: 0, differences: [], sinceMs: timeMs };
    const replay: Replay = { from, to, file: join(directory, 'state'), wantedSinceMs, ...tally };
    const partitions = new Map<SourceCopy, Partition>();
    try {
      for await (const content of contents(from.oldest.number)) {
        const { copy } = content;
        const partition = partitions.get(copy);
        // `pieces` (the chunks of a snapshot) begin a partition, and `entries` continue its log.
        // Content with neither means that the partition has ended.
        if ('pieces' in content) {
          const old = recorderOf(from, copy.partitionId);
          partitions.set(copy, { copy, old, next: undefined, index: copy.baseIndex });
          if (content.pieces) await restoreBase(replay, { copy, old }, content.pieces);
        } else if (partition !== undefined && 'entries' in content) {
          partition.index += content.entries.length;
          await play(replay, partition, commandsIn(copy, content.entries));
        } else {
          partitions.delete(copy);
          await Promise.all([partition?.old.close(), partition?.next?.close()]);
        }
      }
      for (const partition of partitions.values()) {
        const { index, copy } = partition;
        const { partitionId, baseTerm: term } = copy;
        await migrate(replay, partition, { partitionId, index, term, timestamp, restored: true });
        await partition.next?.close();
        partition.next = undefined;
      }
    } finally {
      await Promise.allSettled(
        [...partitions.values()]
          .flatMap(({ old, next }) => (next ? [old, next] : [old]))
          .map((each) => each.close()),
      );
      await removePath(directory, { recursive: true });
    }
    const { commandCount, differenceCount, differences, sinceMs } = replay;
    const times = { since: new Date(sinceMs), until: new Date(timeMs) };
    return { ...times, commandCount, differenceCount, differences };
  });
}

async function restoreBase(
  { file, from }: Replay,
  { copy, old }: Pick<Partition, 'copy' | 'old'>,
  pieces: AsyncIterable<Uint8Array>,
): Promise<void> {
  await writeFile(file, pieces);
  let start = 0;
  for (const { name, byteLength } of copy.state?.parts ?? []) {
    if (name === machinePart)
      await runDeployedCode(from, `at reading the state of partition ${copy.partitionId}`, () =>
        restoreFrom(file, { start, byteLength }, old.machine),
      );
    start += byteLength;
  }
}

async function restoreFrom(
  file: string,
  { start, byteLength }: { readonly start: number; readonly byteLength: number },
  machine: StateMachine,
): Promise<void> {
  await machine.restore?.({
    byteLength,
    async *[Symbol.asyncIterator]() {
      if (byteLength > 0) yield* createReadStream(file, { start, end: start + byteLength - 1 });
    },
    bytes: async () => (await readFile(file)).subarray(start, start + byteLength),
  });
}

/**
 * Replays entries of one partition. An administrator's manual change of SQL rows fits only the
 * tables and values that it was planned for. So only the old code applies it, and the new code
 * begins again from the corrected state.
 */
async function play(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<void> {
  let start = 0;
  for (const [at, entry] of entries.entries()) {
    if (!isRowChange(callIn(entry)?.name)) continue;
    await playCommands(replay, partition, entries.slice(start, at));
    await applyOld(replay, partition, [entry]);
    await partition.next?.close();
    partition.next = undefined;
    start = at + 1;
  }
  await playCommands(replay, partition, entries.slice(start));
}

function applyOld(
  { from }: Replay,
  { old, copy }: Partition,
  entries: readonly CommittedEntry[],
): Promise<Applied[]> {
  return runDeployedCode(from, `at the replay of partition ${copy.partitionId}`, () =>
    old.apply(entries),
  );
}

async function playCommands(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<void> {
  await compareCommands(replay, partition, await playUntilCompared(replay, partition, entries));
}

/**
 * Runs only the old machine, until comparing begins: at the first entry from `since` on at which
 * the partition has the deployed version.
 *
 * @returns the entries from there on
 */
async function playUntilCompared(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<readonly CommittedEntry[]> {
  const { old } = partition;
  let remaining = entries;
  const isInComparedPeriod = ({ timestamp }: EntryPosition): boolean =>
    timestampWallMs(timestamp) >= replay.wantedSinceMs;
  for (
    let first = remaining[0];
    first !== undefined && partition.next === undefined;
    first = remaining[0]
  ) {
    await beginVersion(replay, partition, first);
    const isDeployed = (await versionOf(old)) === replay.from.newest.number;
    if (isDeployed && isInComparedPeriod(first)) {
      await migrate(replay, partition, first);
      replay.sinceMs = Math.min(replay.sinceMs, timestampWallMs(first.timestamp));
    } else {
      // An earlier version runs up to the next entry of the leader, which may switch it.
      const end = isDeployed
        ? remaining.findIndex(isInComparedPeriod)
        : remaining.findIndex(({ type }) => type === serviceStepType) + 1;
      const count = end > 0 ? end : remaining.length;
      await applyOld(replay, partition, remaining.slice(0, count));
      remaining = remaining.slice(count);
    }
  }
  return remaining;
}

/**
 * Gives a partition that has no version yet the one that an entry's caller has used, unless that
 * number stands for a build (`aliasMin` and above).
 */
async function beginVersion(
  replay: Replay,
  partition: Partition,
  entry: CommittedEntry,
): Promise<void> {
  const version = callIn(entry)?.lastVersion;
  if (version !== undefined && version < aliasMin && (await versionOf(partition.old)) === 0)
    await applyOld(replay, partition, [stepAt(entry, { kind: 'begin', version })]);
}

/** Applies entries with the old and with the new code, and compares the outcomes. */
async function compareCommands(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<void> {
  const { next, copy } = partition;
  if (next === undefined || entries.length === 0) return;
  const oldOutcomes = await applyOld(replay, partition, entries);
  // The new code gets the entry that the same call would make after the upgrade. If the call would
  // make none, its translation is its outcome instead, which has no `index`.
  const translations: (CommittedEntry | Applied)[] = [];
  for (const entry of entries) translations.push(await translateEntry(replay, entry));
  const newOutcomes = await withFailureContext(
    `at the replay of partition ${copy.partitionId} with to`,
    () => next.apply(translations.filter((each) => 'index' in each)),
  );
  newOutcomes.reverse();
  for (const [at, entry] of entries.entries()) {
    const translation = must(translations[at], 'each entry is translated');
    const outcomes = [
      oldOutcomes[at],
      'index' in translation ? newOutcomes.pop() : translation,
    ] as [Applied, Applied];
    compare(replay, entry, outcomes);
  }
}

/** Gives the new code the present state of the old, and switches it to the new version. */
async function migrate(
  replay: Replay,
  partition: Partition,
  position: EntryPosition,
): Promise<void> {
  const { file, to } = replay;
  const { old } = partition;
  if ((await versionOf(old)) === 0) return;
  await partition.next?.close();
  const next = recorderOf(to, position.partitionId);
  partition.next = next;
  const time = new Date(timestampWallMs(position.timestamp)).toISOString();
  await withFailureContext(
    `at the migration of partition ${position.partitionId}, as it was at ${time}`,
    async () => {
      await writeFile(file, (await old.machine.snapshot?.()) as SnapshotBytes);
      await restoreFrom(file, { start: 0, byteLength: (await stat(file)).size }, next.machine);
      const { number: version } = to.newest;
      if (version === (await versionOf(next))) return;
      await next.machine.tryVersion?.(version);
      await next.apply([stepAt(position, { kind: 'switch', version })]);
    },
  );
}

function compare(replay: Replay, entry: CommittedEntry, [before, after]: [Applied, Applied]): void {
  const { partitionId, index, timestamp } = entry;
  const recordComparison = (
    outcomes: Pick<ReplayDifference, 'from' | 'to'>,
    what: () => Pick<ReplayDifference, 'command' | 'key' | 'input' | 'timer'>,
  ): void => {
    replay.commandCount += 1;
    if (isDeepStrictEqual(outcomes.from, outcomes.to) || ++replay.differenceCount > listedMax)
      return;
    const time = new Date(timestampWallMs(timestamp));
    replay.differences.push({ time, partitionId, index, ...what(), ...outcomes });
  };
  // First the timers that the entry has fired on either side, and then its own command, if any.
  for (const [id, { command, key, timer }] of new Map([...after.firings, ...before.firings])) {
    const [from, to] = [before, after].map(({ firings }) => firings.get(id)?.outcome);
    recordComparison({ from, to }, () => ({ command, key, timer }));
  }
  if ([serviceStepType, messagesType].includes(entry.type) || isConsumerStep(entry)) return;
  const call = callIn(entry);
  if (call !== undefined && !isAcceptedByDeployed(call, replay.from)) return;
  recordComparison({ from: before.outcome, to: after.outcome }, () =>
    call?.name
      ? { command: call.name, key: call.key, input: inputAt(call, replay.from.newest.number) }
      : { command: 'apply', key: '', input: commandOrBytes(replay.from, entry) },
  );
}

function commandOrBytes(versions: Versions, entry: CommittedEntry): unknown {
  try {
    return commandOf(versions, entry);
  } catch {
    // Any program may have written the entry.
    return new Uint8Array(entry.data);
  }
}

function stepAt(position: EntryPosition, serviceStep: ServiceStep): CommittedEntry {
  return { ...position, type: serviceStepType, data: encode(serviceStepCodec, serviceStep) };
}

async function versionOf({ machine }: Recorder): Promise<number> {
  return must(await machine.agenda?.(), 'a typed machine has an agenda').version;
}

/**
 * Runs work of the deployed code. If that code lacks a version, the error gets other advice,
 * because the advice for a node does not fit a check.
 */
function runDeployedCode<Result>(
  from: Versions,
  where: string,
  work: () => Promise<Result>,
): Promise<Result> {
  return withFailureContext(`${where} with from`, work).catch((error: unknown) => {
    const { cause } = error as Error;
    const version = isKommanderError(cause, 'APPLY_FAILED') ? cause.details.version : undefined;
    // The error for a missing build already says how to add it.
    if (from.builds !== undefined) throw error;
    if (version === undefined || from.all.some(({ number }) => number === version)) throw error;
    const advice =
      version > from.newest.number
        ? 'give a newer from, or an earlier backup, or as backup.at a time before the switch'
        : 'give it that as previous';
    throw invalidOption('from', `lacks version ${version}, which the backup needs; ${advice}`);
  });
}

async function withFailureContext<Result>(
  where: string,
  work: () => Promise<Result>,
): Promise<Result> {
  try {
    return await work();
  } catch (cause) {
    throw new Error(`the check has failed ${where}: ${messageOf(cause)}`, { cause });
  }
}
