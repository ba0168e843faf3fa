// Sends a partition's messages to one receiving partition, in batches. A message is a command that
// another command has sent, and has a rising position in the sender's journal. The sender's leader
// keeps a `Relay` (`relay.ts`), with one send queue, a `Recipient`, for each receiving partition.
//
// A batch is an ordinary write without a session. It says: "these are all outstanding messages for
// your range of keys, up to these positions". The receiver stores the positions as watermarks, and
// runs only messages above them. So batches are safe to duplicate, delay or reorder. A batch takes
// effect only while the receiver has the range for which it was made.
//
// Messages keep their order if the keys that sent them have the same hash (`fromHash`). A message
// is "held" while the receiver cannot run it, for example because it needs a later version of the
// service. The later messages of that hash then wait too, and the others go on.

import { assert } from '../../base/assert.ts';
import { doubled } from '../../base/backoff.ts';
import { advance, uniformSpans, update } from '../../base/hash-spans.ts';
import { messageOf } from '../../base/thrown.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import type { Api } from '../../node/api/index.ts';
import { query } from '../../node/api/index.ts';
import { retry, retryWhenMisrouted, smallestFrameLimit } from '../../node/peers/index.ts';
import {
  awaitSwitch,
  checkedWrite,
  checkRoom,
  isWrittenHere,
  mayAppendSteps,
  observeMassEvent,
  partitionOf,
  routedVersion,
  writeHere,
  writeThere,
} from '../../node/replica/index.ts';
import type { CommitResult } from '../../node/shared/index.ts';
import { packResult } from '../../node/shared/index.ts';
import { messagesType } from '../../ports/service-steps.ts';
import { Failure, outcomeCodec } from '../../services/commands/outcome.ts';
import type { CallAnswer } from '../../services/instance.ts';
import { hashRange } from '../../services/service/deliveries.ts';
import { encodeRequest } from '../../services/service/formats.ts';
import {
  type Batch,
  type BatchReport,
  encodeMessageStep,
  type LogHistory,
  messageLimits,
  type Relayed,
} from '../../services/service/message-formats.ts';
import { dataCodec } from '../../services/table/data-codec.ts';
import type { Recipient, Relay } from '../state.ts';
import { relaysOf } from '../state.ts';

/**
 * For each of the sender's hashes whose messages wait, the receiver must store a position of its
 * own. Once this many hashes wait, all later messages wait too.
 */
const heldCountMax = 256;
const batchBytesMax = 262_144;
/**
 * The most election timeouts between two attempts at held messages (those that the receiver cannot
 * accept yet). Each attempt may cost a write.
 */
const pauseElectionsMax = 8;
/** After this many failed attempts the reason is logged, once. */
const loggedFailureCount = 5;
const sentTermsMax = 4;

const outcomes = outcomeCodec(dataCodec);

/** Whether the relay is still valid: this node still leads in its term, and has the same map. */
export function isRelayCurrent(api: Api, relay: Relay): boolean {
  const { replicas, cluster } = api;
  const { partition, term, map } = relay;
  if (relaysOf(api).get(partition.id) !== relay || cluster.map !== map) return false;
  return partition.raft.currentTerm === term && mayAppendSteps(replicas, partition);
}

/** The target size limit of a log entry that carries or deletes messages. */
export function messageEntryBytesMax({ settings, peers }: Api): number {
  const { frameBytesMax } = smallestFrameLimit(peers, peers.table.keys());
  return Math.min(batchBytesMax, settings.entryBytesMax / 2, frameBytesMax / 2);
}

/** Sends batches until the queue is empty or all its messages must wait. Never rejects. */
export async function drainQueue(
  api: Api,
  relay: Relay,
  recipient: Recipient,
  onProgress: () => void,
): Promise<void> {
  if (recipient.isBusy) return;
  recipient.isBusy = true;
  try {
    while (isRelayCurrent(api, relay)) {
      if (isRetryDue(api, recipient)) resume(recipient);
      if (recipient.isPaused || recipient.queue.size === 0) return;
      if (recipient.awaitingUpgrade !== undefined) await askVersion(api, relay, recipient);
      const batch = nextBatch(api, relay, recipient);
      const commit = batch && (await write(api, relay, { recipient, batch }));
      if (batch === undefined || commit === undefined) return;
      applyBatchReport(api, relay, { recipient, batch, commit });
      onProgress();
    }
  } catch (error) {
    recipient.isPaused = true;
    postpone(api, relay, recipient, messageOf(error));
  } finally {
    recipient.isBusy = false;
  }
}

/** Whether all messages for the recipient may be tried again. */
export function isRetryDue({ node }: Api, { retryTick = Infinity }: Recipient): boolean {
  return node.tickCount >= retryTick;
}

function resume(recipient: Recipient): void {
  recipient.isPaused = false;
  recipient.retryTick = undefined;
  recipient.blockedPositions.clear();
  for (const message of recipient.queue)
    if (message.firstVersion > recipient.version) recipient.awaitingUpgrade = message;
}

/**
 * Sets the time of the next attempt. A receiver without a leader is tried again soon, because that
 * costs no write.
 */
function postpone(api: Api, { partition }: Relay, recipient: Recipient, reason: string): void {
  const { node, settings, replicas } = api;
  const ticksMax = settings.electionTicks * (recipient.isPaused ? 1 / 4 : pauseElectionsMax);
  const retryTick = node.tickCount + Math.ceil(doubled(1, recipient.failureCount, ticksMax));
  const isFirstPostponement = recipient.retryTick === undefined;
  recipient.retryTick = Math.min(recipient.retryTick ?? retryTick, retryTick);
  if (!isFirstPostponement || ++recipient.failureCount !== loggedFailureCount) return;
  const fields = { partitionId: partition.id, receiver: recipient.partitionId, reason };
  observeMassEvent(replicas, { level: 'warn', name: 'messages-delayed', fields });
}

const versionCall = { name: '_version', key: '', firstVersion: 1, lastVersion: 1, inputs: [] };

/**
 * Asks the receiver which version of its service it runs, before a batch is sent. Just trying the
 * batch is not safe: an old version that has only `apply`, and no commands by name, would treat a
 * batch as a damaged command.
 */
async function askVersion(api: Api, relay: Relay, recipient: Recipient): Promise<void> {
  const { partitionId } = recipient;
  const options = { consistency: 'local', timeoutMs: api.settings.electionMs } as const;
  const { answer } = await query(api, () => partitionId, encodeRequest(versionCall, 0), options);
  const version = (dataCodec.decode(answer) as CallAnswer)[1] as number;
  const { firstVersion = 0, command = '' } = recipient.awaitingUpgrade ?? {};
  recipient.version = Math.max(recipient.version, version);
  recipient.awaitingUpgrade = undefined;
  if (recipient.version >= firstVersion) return;
  // The receiver must first switch to a later version. Some machines do so only while a caller
  // waits for it, so the relay waits, and tries again as soon as the switch is made.
  const waiting = { timeoutMs: api.settings.electionMs };
  void awaitSwitch(api.replicas, { partitionId, version, command }, waiting).then(
    () => (recipient.retryTick = api.node.tickCount),
    (error: unknown) => postpone(api, relay, recipient, messageOf(error)),
  );
}

/**
 * Builds a batch from the front of the queue, leaving out the hashes that wait. Takes nothing out
 * of the queue. @returns undefined if all its messages must wait
 */
export function nextBatch(api: Api, relay: Relay, recipient: Recipient): Batch | undefined {
  const { blockedPositions, version, range, lastVersion } = recipient;
  const messages: Relayed[] = [];
  // Like `held`, `pending` has the first waiting position of a hash, but for messages whose input
  // an asynchronous schema has yet to validate. They need no timed retry: the next batch is sent
  // when the schema has finished.
  const pending = new Map<number, number>();
  let [through, remainingBytes] = [0, messageEntryBytesMax(api)];
  for (const message of recipient.queue) {
    const { position, fromHash } = message;
    // Otherwise the positions of the batch would cover a message that it lacks.
    assert(position >= through, 'a queue is ascending by position');
    const firstWaiting = blockedPositions.get(fromHash) ?? pending.get(fromHash) ?? 0;
    assert(position >= firstWaiting, 'a hash waits from its first unsent message on');
    const isPending =
      pending.has(fromHash) || relay.parsing.has(message) || relay.unparsed.has(message);
    const mustWait = isPending || blockedPositions.has(fromHash) || message.firstVersion > version;
    if (!mustWait) remainingBytes -= Buffer.byteLength(JSON.stringify(message));
    const isFull =
      messages.length >= messageLimits.countMax || (remainingBytes < 0 && messages.length > 0);
    // Several messages may have the same position, and a batch must have all of them or none.
    if (position > through && (isFull || blockedPositions.size + pending.size >= heldCountMax))
      break;
    through = position;
    if (!mustWait) messages.push(message);
    else if (blockedPositions.has(fromHash) || pending.has(fromHash)) continue;
    else if (isPending) pending.set(fromHash, position);
    else {
      blockedPositions.set(fromHash, position);
      postpone(api, relay, recipient, `it runs version ${version}, which lacks ${message.command}`);
    }
  }
  if (messages.length === 0) return undefined;
  // The batch covers every hash up to `through`, but a waiting hash only up to its first waiting
  // message.
  const positions = uniformSpans(0);
  advance(positions, relay.range, through);
  for (const [hash, first] of [...blockedPositions, ...pending])
    update(positions, hashRange(hash), (old) => Math.min(old, first - 1));
  const { service, space, unsentBytes } = relay;
  const sender = { service, space, positions, unsentBytes, history: recentTermsOf(relay) };
  return { kind: 'batch', ...sender, range, lastVersion, messages };
}

/**
 * Where the last terms of the sender's log begin. A recovery from a lost quorum uses this to
 * recognize entries that were never committed (docs/internals/messages.md#backups-and-recovery).
 */
function recentTermsOf({ partition: { id, raft, applyState } }: Relay): LogHistory {
  const terms = raft.log.termRuns
    .filter(({ firstIndex }) => firstIndex <= applyState.lastApplied)
    .slice(-sentTermsMax)
    .map(({ firstIndex, term }) => [firstIndex, term] as const);
  return { partitionId: id, terms };
}

interface AddressedBatch {
  readonly recipient: Recipient;
  readonly batch: Batch;
}

/** @returns undefined if the relay has ended, so that its ranges may be out of date */
async function write(
  api: Api,
  relay: Relay,
  { recipient, batch }: AddressedBatch,
): Promise<CommitResult | undefined> {
  const { replicas, peers, settings } = api;
  // A silent leader must not hold the messages up for long, and a slow one must get enough time.
  const timeoutMs = doubled(settings.electionMs, Math.min(recipient.failureCount, 4));
  const checked = checkedWrite(replicas, messagesType, encodeMessageStep(batch), {
    timeoutMs,
    _isUrgent: 'always',
  });
  return await retry(peers, checked, retryWhenMisrouted, async () => {
    if (!isRelayCurrent(api, relay)) return undefined;
    const partition = partitionOf(replicas, recipient.partitionId);
    // The search for an answer reads the whole queue, so it is made only while it matters.
    const isShort = replicas.memoryWatch.shortages.size > 0;
    const mayUseReserve = isShort && isAwaitedByRuns(relay, partition, recipient);
    checkRoom(replicas, partition, checked, mayUseReserve);
    const submit = isWrittenHere(replicas, partition) ? writeHere : writeThere;
    return await submit(replicas, partition, checked, routedVersion(replicas, partition.id));
  });
}

/**
 * Runs that were accepted wait for their calls and children, and for the answers. An answer cannot
 * overtake the messages before it, so these count too.
 */
function isAwaitedByRuns(
  relay: Relay,
  receiver: Relay['partition'],
  { queue }: Recipient,
): boolean {
  if (isWorkflows(relay.partition)) return true;
  return isWorkflows(receiver) && [...queue].some(({ refusal }) => refusal !== undefined);
}

/** The workflows are the only service that keeps its data within the memory by itself. */
function isWorkflows({ versionState }: Relay['partition']): boolean {
  return versionState?.facts._memory !== undefined;
}

/**
 * Applies the receiver's report on a batch. `held` messages stay queued. For `awaitingReplies`
 * ones, the receiver sends a message back, and they are settled only when that answer has run. All
 * others are delivered.
 *
 * @throws the failure of a batch that the receiver has not understood
 */
function applyBatchReport(
  api: Api,
  relay: Relay,
  sent: AddressedBatch & { readonly commit: CommitResult },
): void {
  const { recipient, batch, commit } = sent;
  const { held, answered, reason } = reportIn(api, recipient, commit);
  for (const [at, message] of batch.messages.entries()) {
    const { position, from, fromHash, command, key, hash } = message;
    if (held.includes(at)) {
      recipient.blockedPositions.set(
        fromHash,
        Math.min(position, recipient.blockedPositions.get(fromHash) ?? position),
      );
      continue;
    }
    assert(recipient.queue.delete(message), 'a message leaves its queue once');
    if (answered.includes(at)) relay.awaitingReplies.add(message);
    else {
      const receiverHash = recipient.space * hashEnd + hash;
      const { input, caller, tag, refusal } = message;
      const content = { input, fromHash, caller, tag, refusal };
      relay.delivered.push([position, from, command, key, receiverHash, commit.timestamp, content]);
      noteSettled(relay, message);
    }
  }
  if (held.length > 0) postpone(api, relay, recipient, reason);
  else if (recipient.blockedPositions.size === 0) recipient.failureCount = 0;
}

/**
 * A batch that was accepted in full has no result. Otherwise the report comes in the details of a
 * `Failure`.
 */
function reportIn({ replicas }: Api, recipient: Recipient, { result }: CommitResult): BatchReport {
  if (result === undefined) return { held: [], answered: [], reason: '' };
  // If the machine runs in another thread, this thread has only the bytes of its result.
  const bytes = packResult(
    partitionOf(replicas, recipient.partitionId).machine,
    result,
  ) as Uint8Array;
  const failure = (result instanceof Failure ? result : outcomes.decode(bytes)) as Failure;
  if ('held' in failure.error.details) return failure.error.details as object as BatchReport;
  throw failure.toError(false);
}

export function noteSettled({ unsettledByKey, awaitingReplies }: Relay, message: Relayed): void {
  const messagesOfKey = unsettledByKey.get(message.from);
  messagesOfKey?.delete(message);
  awaitingReplies.delete(message);
  if (messagesOfKey?.size === 0) unsettledByKey.delete(message.from);
}
