// The clients of a simulated run. Each client makes one operation after the other through some
// node, retries when told that nothing happened, gives up after a while, and records what it saw.
// Its answers are compared with what took effect: an acknowledged write must be applied, a failed
// one must not, and one of unknown outcome may be.
//
// The operations come from the user's workload. A write is identified by its `content`, which is
// its type and data as one string. `history` is the input of the linearizability check, and its
// times are numbers from the counter `world.nextLogicalTime`.

import { type ErrorCode, isKommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { sleep } from '../../../base/sleep.ts';
import type { CommitResult } from '../../../node/shared/api/calls.ts';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { ProposalInput, StateMachine } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import type { Read } from '../../determinism/changing-reads.ts';
import { shown } from '../../determinism/differences.ts';
import type { HistoryOperation } from '../../linearizability/history.ts';
import {
  oneOf,
  randomStreamOf,
  type SimulatedOperation,
  type SimulatedWorkload,
} from '../plan/options.ts';
import { contentOf } from '../records/applied-order.ts';
import { partitionRecord } from '../records/safety.ts';
import { callUserCode, ViolationError } from '../records/violation.ts';
import {
  failRun,
  type NodeProcess,
  openProcesses,
  type Rush,
  raftOf,
  untypedErrorViolation,
  type World,
} from '../world.ts';
import { drawWay, ownerOf, readBy, type Way, writeBy } from './ways.ts';

/** What a client saw of one operation. */
export interface SeenOperation extends HistoryOperation<unknown, unknown> {
  readonly partitionId: PartitionId;
  /** The partition or key hash whose history the operation belongs to. */
  readonly object: string;
  /** The index of a write's entry. */
  readonly index: LogIndex | undefined;
}

/** A read of the workload, with the last entry that the state machine had applied then. */
export interface SeenRead extends Read {
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
}

/** Where a write was applied, or was to be applied. */
interface SentWrite {
  readonly partitionId: PartitionId;
  readonly content: string;
}

export interface Clients {
  readonly history: SeenOperation[];
  readonly acknowledged: (SentWrite & { readonly index: LogIndex })[];
  /** Writes that were reported to have had no effect. */
  readonly failedWrites: (SentWrite & { readonly code: string })[];
  readonly unknownWrites: UnknownWrite[];
  /** Every read of a state machine. */
  readonly reads: SeenRead[];
  /** Operations that are under way. */
  busyCount: number;
  readCount: number;
}

/** A write with an unknown outcome. */
export interface UnknownWrite extends SentWrite {
  readonly object: string;
  readonly client: string | number;
  readonly input: unknown;
  readonly output: (result: unknown) => unknown;
  readonly calledAt: number;
}

export function newClients(): Clients {
  return {
    history: [],
    acknowledged: [],
    failedWrites: [],
    unknownWrites: [],
    reads: [],
    busyCount: 0,
    readCount: 0,
  };
}

/** Identifies a write in the whole run. A write that is routed by key may end in any partition. */
export function writeName(world: World, partitionId: PartitionId, content: string): string {
  return world.ranges === undefined ? `${partitionId} ${content}` : content;
}

type AnyOperation = SimulatedOperation<unknown, unknown, StateMachine>;
type AnyRead = Extract<AnyOperation, { kind: 'read' }>;
type AnyWorkload = SimulatedWorkload<unknown, unknown, StateMachine>;

type ClientOutcome<Value> =
  | { readonly kind: 'done'; readonly value: Value }
  | { readonly kind: 'noEffect'; readonly code: string; readonly retryable: boolean }
  | { readonly kind: 'unknown' };

const attemptsMax = 4;
/** Milliseconds that a client waits for an answer beyond the time that it gave the node. */
const graceMs = 200;

/** Makes operations until the faults end or the client has made `operationsMax`. */
export async function runClient(
  world: World,
  clients: Clients,
  workload: AnyWorkload,
  client: number,
): Promise<void> {
  const random = randomStreamOf(world.settings.seed, `client ${client}`);
  const thinkMs = oneOf(random, [20, 200, 1_000]);
  const homeNode = oneOf(random, world.settings.nodeIds);
  for (let count = 0; count < world.settings.operationsMax && !world.isFinished; count++) {
    await think(world, 1 + random.below(thinkMs));
    if (world.isFinished) break;
    const operation = callUserCode('workload.next', () => workload.next(random, client));
    checkOperation(world, operation);
    clients.busyCount += 1;
    if (operation.kind === 'read')
      await read(world, clients, { random, client, homeNode, operation });
    else await write(world, clients, { random, client, homeNode, operation });
    clients.busyCount -= 1;
  }
}

/** The most operations that are drawn to find enough of the wanted kind and partition. */
const drawsMax = 100;

/** Sends a burst (`Rush`) of operations to one node at once, each from a client of its own. */
export function sendBurst(
  world: World,
  clients: Clients,
  workload: AnyWorkload,
  { random, partitionId, nodeId: homeNode, isReading, countMax }: Rush,
): void {
  for (let count = 0, draws = 0; count < countMax && draws < drawsMax; draws++) {
    const client = random.below(world.settings.clients);
    const operation = callUserCode('workload.next', () => workload.next(random, client));
    const isRead = operation.kind === 'read';
    if (isRead !== isReading || ownerOf(world, operation) !== partitionId) continue;
    count += 1;
    clients.busyCount += 1;
    const clientCall = {
      random,
      client: `rush ${world.nextLogicalTime}`,
      homeNode,
      isHomeOnly: true,
    };
    const done = isRead
      ? read(world, clients, { ...clientCall, operation })
      : write(world, clients, { ...clientCall, operation });
    done.then(() => {
      clients.busyCount -= 1;
    }, failRun(world));
  }
}

/** @throws ViolationError no node would accept the operation */
function checkOperation(world: World, operation: AnyOperation): void {
  const { partitions, hasRanges } = world.settings;
  if (hasRanges) {
    if (typeof operation?.key === 'string') return;
    throw invalidOperation('one has no key, which it needs where the partitions change');
  }
  const partitionId: unknown = operation?.partitionId;
  const isPartition = Number.isInteger(partitionId) && Number(partitionId) >= 1;
  if (isPartition && Number(partitionId) <= partitions) return;
  throw invalidOperation(
    `partitionId ${String(partitionId)}; a simulation of ${partitions} partitions has 1 to ${partitions}`,
  );
}

function invalidOperation(what: string): ViolationError {
  return new ViolationError('The workload draws operations that a node can take', what);
}

/** One operation, and the client that makes it. */
interface ClientCall<Operation> {
  readonly random: Random;
  readonly client: number | string;
  /** The node that the client calls most often. */
  readonly homeNode: NodeId;
  /** The client calls no other node while its home runs. */
  readonly isHomeOnly?: boolean;
  readonly operation: Operation;
}

async function write(
  world: World,
  clients: Clients,
  clientCall: ClientCall<Exclude<AnyOperation, { kind: 'read' }>>,
): Promise<void> {
  const { client, operation } = clientCall;
  // A `way` is one of the APIs by which a caller can address the operation, such as by partition id
  // or by key (`ways.ts`).
  const callStyle = drawWay(world, clientCall.random, operation);
  const { object } = callStyle;
  const writes = operation.kind === 'batch' ? operation.writes : [operation];
  const inputs: ProposalInput[] = writes.map(({ type, data }) => ({ type, data }));
  const calledAt = world.nextLogicalTime++;
  const outcome = await attempt(world, { ...clientCall, callStyle }, (node, options, nodeProcess) =>
    writeBy(
      world,
      { callStyle, node, nodeProcess, options },
      operation.kind === 'batch' ? inputs : operation,
    ),
  );
  const { partitionId } = outcome.kind === 'done' ? outcome.value : callStyle;
  const contents = inputs.map(({ type, data }) => contentOf(type, data));
  if (outcome.kind === 'noEffect') {
    for (const content of contents)
      clients.failedWrites.push({ partitionId, content, code: outcome.code });
    return;
  }
  const rows = writes.map(({ input, output }, place) => ({
    partitionId,
    object,
    content: contents[place] ?? '',
    // A batch's writes are called together: each gets a row of its own.
    client: writes.length === 1 ? client : `${client}.${place}`,
    input,
    output,
    calledAt,
  }));
  if (outcome.kind === 'unknown') {
    world.coverage.unknownOutcome += 1;
    clients.unknownWrites.push(...rows);
    return;
  }
  const returnedAt = world.nextLogicalTime++;
  const results = resultsOf(outcome.value, operation.kind);
  const first = outcome.value.index - contents.length + 1;
  const isAnswered = world.settings.machines !== 'none';
  for (const [place, { content: _, output, ...row }] of isAnswered ? rows.entries() : []) {
    const seen = callUserCode('the output of a write', () => output(results[place]));
    clients.history.push({ ...row, index: first + place, output: seen, returnedAt });
  }
  for (const [place, content] of contents.entries()) {
    const acknowledged = { partitionId, index: first + place, content };
    clients.acknowledged.push(acknowledged);
    checkAcknowledged(world, acknowledged);
  }
}

function resultsOf(value: CommitResult, kind: 'write' | 'batch'): readonly unknown[] {
  return kind === 'batch' ? ((value.result ?? []) as readonly unknown[]) : [value.result];
}

/** Checks that an acknowledged write was applied at the index that its caller was told. */
export function checkAcknowledged(world: World, write: Clients['acknowledged'][number]): void {
  const { partitionId, index, content } = write;
  const found = partitionRecord(world.safety, partitionId).order.entries.get(index);
  if (found?.content === content) return;
  throw new ViolationError(
    'No acknowledged write is lost: it is applied where its caller was told',
    `entry ${index} should be ${JSON.stringify(content)} and is ${JSON.stringify(found?.content)}`,
    partitionId,
  );
}

/** Keeps a read of a user's state machine, for the check of determinism at the end of the run. */
function noteRead(
  world: World,
  clients: Clients,
  seen: { readonly machine: StateMachine; readonly operation: AnyRead },
): void {
  if (world.isMachineTrusted) return;
  const { machine, operation } = seen;
  const name = `the read ${shown(operation.input)}`;
  const run = (each: StateMachine): unknown => operation.output(each);
  for (const { machines } of openProcesses(world))
    for (const [partitionId, { inner, lastApplied }] of machines)
      if (inner === machine)
        clients.reads.push({ name, run, partitionId, index: lastApplied.index });
}

async function read(
  world: World,
  clients: Clients,
  clientCall: ClientCall<AnyRead>,
): Promise<void> {
  const { client, operation } = clientCall;
  const { consistency = 'linearizable' } = operation;
  const callStyle = drawWay(world, clientCall.random, operation);
  const calledAt = world.nextLogicalTime++;
  const outcome = await attempt(
    world,
    { ...clientCall, callStyle },
    async (node, options, nodeProcess) => {
      const nodeCall = { callStyle, node, nodeProcess, options: { ...options, consistency } };
      const reading = await readBy(world, nodeCall, (machine) => {
        noteRead(world, clients, { machine, operation });
        return callUserCode('the output of a read', () => operation.output(machine));
      });
      const role = raftOf(nodeProcess, reading.partitionId)?.role;
      return { ...reading, isFollower: role !== Role.leader };
    },
  );
  if (outcome.kind !== 'done') return;
  clients.readCount += 1;
  if (consistency === 'local') return;
  if (outcome.value.isFollower) world.coverage.readByFollower += 1;
  if (world.settings.machines === 'none') return;
  const { partitionId, output } = outcome.value;
  clients.history.push({
    partitionId,
    object: callStyle.object,
    index: undefined,
    client,
    input: operation.input,
    output,
    calledAt,
    returnedAt: world.nextLogicalTime++,
  });
}

interface CallOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
}

/** Calls some node, preferably the client's home, and retries while the call has had no effect. */
async function attempt<Value>(
  world: World,
  { random, homeNode, isHomeOnly, callStyle }: ClientCall<unknown> & { readonly callStyle: Way },
  call: (node: KommanderNode, options: CallOptions, nodeProcess: NodeProcess) => Promise<Value>,
): Promise<ClientOutcome<Value>> {
  let outcome: ClientOutcome<Value> = { kind: 'noEffect', code: 'no node', retryable: true };
  for (let count = 0; count < attemptsMax; count++) {
    const processes = openProcesses(world);
    if (processes.length > 0) {
      const isAtHome = isHomeOnly === true || random.below(10) < 6;
      const homeProcess = isAtHome ? world.hosts.get(homeNode)?.nodeProcess : undefined;
      const nodeProcess =
        homeProcess?.layers === undefined ? oneOf(random, processes) : homeProcess;
      outcome = await callOnce(world, random, nodeProcess, call);
      if (outcome.kind !== 'noEffect') return outcome;
      noteRefusal(world, callStyle, outcome.code);
      if (!outcome.retryable) return outcome;
    }
    await pause(world, 1 + random.below(world.settings.electionMs));
    if (world.isFinished) break;
  }
  return outcome;
}

function noteRefusal(world: World, way: Way, code: string): void {
  if (code === 'PARTITION_MOVED') world.coverage.partitionMoved += 1;
  // The node may not know a partition yet, or not any more.
  const mayBeUnknown = world.ranges !== undefined && (way.kind === 'id' || way.kind === 'guess');
  if (code !== 'UNKNOWN_PARTITION' || mayBeUnknown) return;
  throw new ViolationError('A node knows the owner of every key', `not that of ${way.object}`);
}

function callOnce<Value>(
  world: World,
  random: Random,
  nodeProcess: NodeProcess,
  call: (node: KommanderNode, options: CallOptions, nodeProcess: NodeProcess) => Promise<Value>,
): Promise<ClientOutcome<Value>> {
  const timeoutMs = 1 + random.below(oneOf(random, [100, 1_000, 4_000]));
  const abort = random.below(50) === 0 ? new AbortController() : undefined;
  const abortMs = random.below(timeoutMs);
  const options = abort === undefined ? { timeoutMs } : { timeoutMs, signal: abort.signal };
  return new Promise((resolve, reject) => {
    // The request may wait in the socket of a paused process, or be lost with a process that dies.
    const unknownOutcome: ClientOutcome<Value> = { kind: 'unknown' };
    nodeProcess.end.then(() => resolve(unknownOutcome), reject);
    const deadline = world.time.setTimer(timeoutMs + graceMs, () => resolve(unknownOutcome));
    const answered = (outcome: ClientOutcome<Value>): void => {
      deadline.cancel();
      resolve(outcome);
    };
    nodeProcess.clock.input(() => {
      const { node } = nodeProcess;
      if (node === undefined) return;
      if (abort !== undefined) nodeProcess.clock.setTimer(abortMs, () => abort.abort());
      const watch = watchAnswer(world, nodeProcess, timeoutMs, reject);
      call(node, options, nodeProcess).then(
        (value) => {
          watch.isAnswered = true;
          answered({ kind: 'done', value });
        },
        (error: unknown) => {
          watch.isAnswered = true;
          if (error instanceof ViolationError) reject(error);
          else if (nodeProcess.clock.isDead) resolve(unknownOutcome);
          else if (!isKommanderError(error)) reject(untypedErrorViolation(error));
          else if (workloadErrors.has(error.code)) reject(invalidOperation(error.message));
          else if (error.mayHaveCommitted) answered(unknownOutcome);
          else answered({ kind: 'noEffect', code: error.code, retryable: error.retryable });
        },
      );
    });
  });
}

/** The errors of calls that no node will ever accept. */
const workloadErrors: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'ENTRY_TOO_LARGE',
  'RESERVED_TYPE',
]);

/**
 * After a call's timeout, its answer is awaited for `answerChecksMax` more periods of `answerTicks`
 * ticks each, since the process may have been paused.
 */
const answerTicks = 5;
const answerChecksMax = 4;

/** A process that runs must answer in time, whatever happens around it. */
function watchAnswer(
  world: World,
  nodeProcess: NodeProcess,
  timeoutMs: number,
  onViolation: (error: ViolationError) => void,
): { isAnswered: boolean } {
  const watch = { isAnswered: false };
  const laterMs = answerTicks * (world.settings.nodeSettings.tickMs ?? 50);
  const check = (checksLeft: number): void => {
    if (watch.isAnswered) return;
    if (checksLeft > 0) {
      nodeProcess.clock.setTimer(laterMs, () => check(checksLeft - 1));
      return;
    }
    const what = `${nodeProcess.host.nodeId} has not, long after ${timeoutMs} ms`;
    onViolation(new ViolationError('Every caller gets an answer within its time', what));
  };
  nodeProcess.clock.setTimer(timeoutMs, () => check(answerChecksMax));
  return watch;
}

/**
 * Waits before a client's next operation, and longer in a lull (a planned pause of all clients).
 */
export async function think(world: World, ms: number): Promise<void> {
  await pause(world, ms);
  // A trial (a long fault under which progress is checked) prolongs its lull for as long as it
  // lasts.
  for (let endMs = 0; endMs < world.idleUntilMs;) {
    endMs = world.idleUntilMs;
    if (endMs > world.time.monotonicMs()) await pause(world, endMs - world.time.monotonicMs());
  }
}

export function pause(world: World, ms: number): Promise<void> {
  return sleep(world.time, ms);
}
