// Tries a deployment on a backup. The deployed code replays each partition; at the time `since`,
// the new code gets a copy of its state, migrates it, and runs the same commands at the same times,
// with the same random numbers. At the end, the migration runs once more, on the newest state.

import { createReadStream } from 'node:fs';
import { mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { must } from '../../base/assert.ts';
import { encode } from '../../base/codec.ts';
import { invalidOption, isKommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { machineField, type PartitionMap } from '../../cluster/partition-map.ts';
import { originalEntry } from '../../node/shared/formats/gaps.ts';
import { applicationEntries, hasPayload } from '../../node/shared/formats/ledger-entries.ts';
import { decodePayload, payloadTimestamp, payloadType } from '../../node/shared/formats/payload.ts';
import { machinePart } from '../../node/shared/formats/snapshot-descriptor.ts';
import { type HistoryContent, historyContents } from '../../offline/backup/history.ts';
import { keptAlive, millisecondsOf, openSource } from '../../offline/backup/opening.ts';
import {
  checkedContents,
  type RestoreSource,
  type SourceCopy,
} from '../../offline/backup/source.ts';
import type { BackupAccess, BackupLocation } from '../../ports/backup-store.ts';
import type { Timestamp } from '../../ports/clock.ts';
import { type ServiceStep, serviceStepCodec, serviceStepType } from '../../ports/service-steps.ts';
import type { CommittedEntry, SnapshotBytes, StateMachine } from '../../ports/state-machine.ts';
import type { Entry } from '../../raft/types.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import { parsed } from '../../typed/commands/schema.ts';
import type { AnyDefinition } from '../../typed/definition.ts';
import { commandOf, isConsumerStep, keyOf, sameSince } from '../../typed/service/calls.ts';
import {
  type Call,
  callType,
  decodeCall,
  encodeCall,
  inputAt,
} from '../../typed/service/formats.ts';
import {
  decodeMessageStep,
  encodeMessageStep,
  messagesType,
} from '../../typed/service/messages/formats.ts';
import { parsedFor } from '../../typed/service/messages/outbox.ts';
import { sqlCall } from '../../typed/service/tables.ts';
import { type Versions, versionsOf } from '../../typed/service/versions.ts';
import {
  type Applied,
  type CommandOutcome,
  type Recorder,
  recorderOf,
} from './recorded-outcomes.ts';

/** The argument of `checkDeployment` for a replay. */
export interface BackupCheck {
  /** The machine that runs today, and the one to deploy. Both are results of `defineMachine`. */
  readonly from: { readonly definition: object };
  readonly to: { readonly definition: object };
  /** Where the backup is, or options as for `restoreBackup`. It is only read. */
  readonly backup:
    | string
    | (BackupAccess & {
        readonly from: BackupLocation;
        /** The replay ends here. Default: the newest cut. */
        readonly at?: Date | string;
        /**
         * Commands are compared from here on, as far as a continuous backup reaches back. Default:
         * 24 hours before the end.
         */
        readonly since?: Date | string;
      });
  /** The name of the machine in the option `machines`, if the backup has several. */
  readonly machine?: string;
}

export interface ReplayReport {
  /** From the first command that was compared to the cut. Some partitions may begin later. */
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
  /** Its name, or `apply`. */
  readonly command: string;
  readonly key: string;
  /** The input of a call, or else the id of a timer, or the position and sender of a message. */
  readonly input?: unknown;
  readonly timer?: string;
  /** Undefined where a timer has not fired. */
  readonly from: CommandOutcome | undefined;
  readonly to: CommandOutcome | undefined;
}

const listedMax = 100;
const usualPeriodMs = 86_400_000;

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
  readonly copy: SourceCopy;
  readonly old: Recorder;
  /** From the first command that is compared. */
  next: Recorder | undefined;
  /** The last entry that was read. */
  index: number;
}

type Place = Omit<CommittedEntry, 'type' | 'data'>;

/** As `checkDeployment`. */
export function replayBackup(check: BackupCheck): Promise<ReplayReport> {
  return keptAlive(async () => {
    const from = versionsOf(check.from.definition as AnyDefinition);
    const to = versionsOf(check.to.definition as AnyDefinition);
    if (from.newest.number < to.oldest.number || from.newest.number > to.newest.number)
      throw invalidOption('to', `lacks version ${from.newest.number}; give it that as previous`);
    const { contents, timestamp, timeMs, wantedSinceMs } = await openTraffic(check, from);
    const directory = await mkdtemp(join(tmpdir(), 'kommander-replay-'));
    const tally = { commandCount: 0, differenceCount: 0, differences: [], sinceMs: timeMs };
    const replay: Replay = { from, to, file: join(directory, 'state'), wantedSinceMs, ...tally };
    const partitions = new Map<SourceCopy, Partition>();
    try {
      for await (const content of contents) {
        const { copy } = content;
        const partition = partitions.get(copy);
        if ('pieces' in content) {
          const old = recorderOf(from.newest.definition, copy.partitionId);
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
      await rm(directory, { recursive: true, force: true });
    }
    const { commandCount, differenceCount, differences, sinceMs } = replay;
    const times = { since: new Date(sinceMs), until: new Date(timeMs) };
    return { ...times, commandCount, differenceCount, differences };
  });
}

interface Traffic {
  /** Of the machine's partitions only. */
  readonly contents: AsyncIterable<HistoryContent>;
  /** Of the last cut. */
  readonly timestamp: Timestamp;
  readonly timeMs: number;
  readonly wantedSinceMs: number;
}

async function openTraffic({ backup, machine }: BackupCheck, from: Versions): Promise<Traffic> {
  const { since, ...place } =
    typeof backup === 'string' ? { from: backup, since: undefined } : backup;
  const givenMs = since === undefined ? undefined : millisecondsOf(since, 'since');
  const { source, timeMs, history } = await openSource(place);
  const nameIn = (map: PartitionMap, { partitionId }: { partitionId: number }): string =>
    machineField(map, partitionId).machine ?? 'stateMachine';
  const names = [...new Set(source.copies.slice(1).map((copy) => nameIn(source.map, copy)))];
  const name = machine ?? (names.length === 1 ? names[0] : undefined);
  if (name === undefined || !names.includes(name))
    throw invalidOption('machine', `must name one of the backup's: ${names.join(', ')}`);
  if (givenMs !== undefined && history === undefined)
    throw invalidOption('since', 'has no effect on a single backup, which has one time; omit it');
  const sinceMs = givenMs ?? timeMs - usualPeriodMs;
  if (sinceMs > timeMs) {
    const end = new Date(timeMs).toISOString();
    throw invalidOption(
      'since',
      `is after the cut of ${end}, where the replay ends; go back further`,
    );
  }
  const times = { timestamp: source.timestamp, timeMs, wantedSinceMs: sinceMs };
  if (history === undefined)
    return { ...times, contents: contentsOf(source, (copy) => nameIn(source.map, copy) === name) };
  const oldest = from.oldest.number;
  const contents = historyContents(history, {
    sinceMs,
    // The deployed code may have dropped the version of an earlier snapshot.
    takes: (base, { map }, isLast) =>
      nameIn(map, base) === name && (isLast || Math.max(1, base.machineVersion) >= oldest),
  });
  return { ...times, contents };
}

async function* contentsOf(
  source: RestoreSource,
  isWanted: (copy: SourceCopy) => boolean,
): AsyncGenerator<HistoryContent, undefined> {
  for await (const content of checkedContents(source)) {
    if (isWanted(content.copy)) yield content;
    else if ('pieces' in content) for await (const _ of content.pieces ?? []);
  }
}

/** What a node would give to the machine. */
export function commandsIn(copy: SourceCopy, entries: readonly Entry[]): CommittedEntry[] {
  const { partitionId, gaps, state } = copy;
  return entries
    .map((entry) => originalEntry(gaps, entry))
    .flatMap((entry) => {
      if (!hasPayload(entry) || payloadType(entry) !== serviceStepType)
        return applicationEntries(entry);
      const { index, term } = entry;
      return { ...decodePayload(entry), index, term, timestamp: payloadTimestamp(entry) };
    })
    .filter(({ index }) => index > (state?.machineIndex ?? 0))
    .map((entry) => ({ ...entry, partitionId, restored: true }));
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
      await oldStep(from, `at reading the state of partition ${copy.partitionId}`, () =>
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
 * An operator's change of rows fits only the tables and values that it was planned for. So only the
 * old code applies it, and the new code begins again from the corrected state.
 */
async function play(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<void> {
  let start = 0;
  for (const [at, entry] of entries.entries()) {
    if (callIn(entry)?.name !== sqlCall) continue;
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
  return oldStep(from, `at the replay of partition ${copy.partitionId}`, () => old.apply(entries));
}

async function playCommands(
  replay: Replay,
  partition: Partition,
  entries: readonly CommittedEntry[],
): Promise<void> {
  const { old, copy } = partition;
  let rest = entries;
  const isDue = ({ timestamp }: Place): boolean =>
    timestampWallMs(timestamp) >= replay.wantedSinceMs;
  // What ran before `since`, or before the deployed version did, is not compared.
  for (let first = rest[0]; first !== undefined && partition.next === undefined; first = rest[0]) {
    const call = callIn(first);
    if (call !== undefined && (await versionOf(old)) === 0)
      await applyOld(replay, partition, [
        stepAt(first, { kind: 'begin', version: call.lastVersion }),
      ]);
    const isDeployed = (await versionOf(old)) === replay.from.newest.number;
    if (isDeployed && isDue(first)) {
      await migrate(replay, partition, first);
      replay.sinceMs = Math.min(replay.sinceMs, timestampWallMs(first.timestamp));
    } else {
      const end = isDeployed
        ? rest.findIndex(isDue)
        : rest.findIndex(({ type }) => type === serviceStepType) + 1;
      const count = end > 0 ? end : rest.length;
      await applyOld(replay, partition, rest.slice(0, count));
      rest = rest.slice(count);
    }
  }
  const { next } = partition;
  if (next === undefined || rest.length === 0) return;
  const before = await applyOld(replay, partition, rest);
  const sent: (CommittedEntry | Applied)[] = [];
  for (const entry of rest) sent.push(await translated(replay, entry));
  const after = await step(`at the replay of partition ${copy.partitionId} with to`, () =>
    next.apply(sent.filter((each) => 'index' in each)),
  );
  after.reverse();
  for (const [at, entry] of rest.entries()) {
    const own = must(sent[at], 'each entry is translated');
    const outcomes = [before[at], 'index' in own ? after.pop() : own] as [Applied, Applied];
    compare(replay, entry, outcomes);
  }
}

/** Gives the new code the present state of the old, and switches it to the new version. */
async function migrate(replay: Replay, partition: Partition, place: Place): Promise<void> {
  const { file, to } = replay;
  const { old } = partition;
  if ((await versionOf(old)) === 0) return;
  await partition.next?.close();
  const next = recorderOf(to.newest.definition, place.partitionId);
  partition.next = next;
  const time = new Date(timestampWallMs(place.timestamp)).toISOString();
  await step(
    `at the migration of partition ${place.partitionId}, as it was at ${time}`,
    async () => {
      await writeFile(file, (await old.machine.snapshot?.()) as SnapshotBytes);
      await restoreFrom(file, { start: 0, byteLength: (await stat(file)).size }, next.machine);
      const { number: version } = to.newest;
      if (version === (await versionOf(next))) return;
      await next.machine.tryVersion?.(version);
      await next.apply([stepAt(place, { kind: 'switch', version })]);
    },
  );
}

/** The entry that the same call would make after the switch, or else why it would make none. */
async function translated(
  { from, to }: Replay,
  entry: CommittedEntry,
): Promise<CommittedEntry | Applied> {
  const relayed = entry.type === messagesType ? decodeMessageStep(entry.data) : undefined;
  if (relayed?.kind === 'batch') {
    const lastVersion = to.newest.number;
    // What the deployed version has held back for another version comes again in a later batch.
    const held = { firstVersion: lastVersion + 1, inputs: undefined };
    const messages = await Promise.all(
      relayed.messages.map(async (each) =>
        isMeant({ ...each, lastVersion: relayed.lastVersion }, from)
          ? await parsedFor(to, each)
          : { ...each, ...held },
      ),
    );
    return { ...entry, data: encodeMessageStep({ ...relayed, messages, lastVersion }) };
  }
  const call = callIn(entry);
  if (call === undefined) return entry;
  if (!isMeant(call, from)) return { outcome: {}, firings: new Map() };
  const { number, commands } = to.newest;
  const { name } = call;
  let { key } = call;
  let input = inputAt(call, from.newest.number);
  try {
    const operation = commands.get(name);
    if (operation === undefined && name !== '') throw new Error(`version ${number} lacks it`);
    if (operation !== undefined) {
      // The log has what the old schema has returned, which that schema may not take again.
      if (sameSince(to, 'commands', name) > from.newest.number)
        input = (await parsed(operation.options?.input, input)).value;
      key = keyOf(operation, input);
    }
    const versions = { firstVersion: number, lastVersion: number };
    return { ...entry, data: encodeCall({ name, key, ...versions, inputs: [input] }) };
  } catch (error) {
    return { outcome: { error: `the call is not valid: ${messageOf(error)}` }, firings: new Map() };
  }
}

function compare(replay: Replay, entry: CommittedEntry, [before, after]: [Applied, Applied]): void {
  const { partitionId, index, timestamp } = entry;
  const note = (
    outcomes: Pick<ReplayDifference, 'from' | 'to'>,
    what: () => Pick<ReplayDifference, 'command' | 'key' | 'input' | 'timer'>,
  ): void => {
    replay.commandCount += 1;
    if (isDeepStrictEqual(outcomes.from, outcomes.to) || ++replay.differenceCount > listedMax)
      return;
    const time = new Date(timestampWallMs(timestamp));
    replay.differences.push({ time, partitionId, index, ...what(), ...outcomes });
  };
  for (const [id, { command, key, timer }] of new Map([...after.firings, ...before.firings])) {
    const [from, to] = [before, after].map(({ firings }) => firings.get(id)?.outcome);
    note({ from, to }, () => ({ command, key, timer }));
  }
  if ([serviceStepType, messagesType].includes(entry.type) || isConsumerStep(entry)) return;
  const call = callIn(entry);
  if (call !== undefined && !isMeant(call, replay.from)) return;
  note({ from: before.outcome, to: after.outcome }, () =>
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

/** The call of the application in an entry. The machine itself answers one that is malformed. */
function callIn(entry: CommittedEntry): Call | undefined {
  try {
    return entry.type === callType && !isConsumerStep(entry) ? decodeCall(entry.data) : undefined;
  } catch {
    return undefined;
  }
}

/** Otherwise the deployed version has refused the call with MACHINE_VERSION. */
function isMeant(
  { firstVersion, lastVersion }: Pick<Call, 'firstVersion' | 'lastVersion'>,
  { newest }: Versions,
): boolean {
  return firstVersion <= newest.number && newest.number <= lastVersion;
}

function stepAt(place: Place, serviceStep: ServiceStep): CommittedEntry {
  return { ...place, type: serviceStepType, data: encode(serviceStepCodec, serviceStep) };
}

async function versionOf({ machine }: Recorder): Promise<number> {
  return must(await machine.agenda?.(), 'a typed machine has an agenda').version;
}

/** A step of `from`. The advice that a node gets for a missing version does not fit a check. */
function oldStep<Result>(
  from: Versions,
  where: string,
  work: () => Promise<Result>,
): Promise<Result> {
  return step(`${where} with from`, work).catch((error: unknown) => {
    const { cause } = error as Error;
    const version = isKommanderError(cause, 'APPLY_FAILED') ? cause.details.version : undefined;
    if (version === undefined || from.all.some(({ number }) => number === version)) throw error;
    const advice =
      version > from.newest.number
        ? 'give a newer from, or an earlier backup, or as backup.at a time before the switch'
        : 'give it that as previous';
    throw invalidOption('from', `lacks version ${version}, which the backup needs; ${advice}`);
  });
}

async function step<Result>(where: string, work: () => Promise<Result>): Promise<Result> {
  try {
    return await work();
  } catch (cause) {
    throw new Error(`the check has failed ${where}: ${messageOf(cause)}`, { cause });
  }
}
