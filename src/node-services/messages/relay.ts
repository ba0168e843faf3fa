// Delivers messages (commands that other commands have sent) as a transactional outbox does. The
// leader of a partition relays them from its journal as soon as it has applied the commands that
// send them. It reads only applied state, so it needs no lease: even a deposed leader sends only
// committed messages. A relay exists only while there are messages (docs/internals/messages.md).
//
// The life cycle of a message: it is read from the journal into `unsettledByKey` and the queue of
// its `Recipient`, and sent in a batch (`batches.ts`). Normally it is then settled, and waits in
// `delivered` until a `forget` entry deletes it from the journal. If it fails, and the receiver
// sends an answer (a message that tells the sender), it is also put into `awaitingReplies`, and
// stays unsettled until that answer has run.

import { assert } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import {
  hashEnd,
  hashOfKey,
  partitionOfHash,
  plainHashes,
  spaceOfHash,
} from '../../cluster/hash-ranges.ts';
import type { Api } from '../../node/api/index.ts';
import {
  checkedWrite,
  mayAppendSteps,
  type Partition,
  partitionMoved,
  routedVersion,
  writeHere,
} from '../../node/replica/index.ts';
import { factoryOf, nowMs, spaceOfName, Waits } from '../../node/shared/index.ts';
import { messagesType } from '../../ports/service-steps.ts';
import { instanceOf } from '../../services/machine.ts';
import {
  encodeMessageStep,
  messageLimits,
  type Relayed,
} from '../../services/service/message-formats.ts';
import type { OutboxPage, Receiver } from '../../services/service/messages/outbox.ts';
import { type Recipient, type Relay, relaysOf, type WantedMessages } from '../state.ts';
import {
  drainQueue,
  isRelayCurrent,
  isRetryDue,
  messageEntryBytesMax,
  noteSettled,
} from './batches.ts';
import { parseAsync, readOutboxPage } from './outbox.ts';

/**
 * Called when a partition's leader has applied entries, or the first entry of its term. Only for
 * services that have a name, because no others send messages.
 */
export function relayMessages(api: Api, partition: Partition): void {
  // Only a machine in this thread can tell at once that it has no unsent messages.
  if (!relaysOf(api).has(partition.id) && instanceOf(partition.machine)?.hasUnsent?.() === false)
    return;
  // Any other machine would treat the outbox request as a query of the application.
  assert(partition.versionState?.facts.hasName === true, 'only a service with a name has messages');
  const relay = relayOf(api, partition);
  if (relay !== undefined) void readOutbox(api, relay);
}

/**
 * The partition's relay, which is made if need be. Undefined unless this node leads the partition
 * and the partition has keys.
 */
export function relayOf(api: Api, partition: Partition): Relay | undefined {
  const { replicas, cluster } = api;
  const relays = relaysOf(api);
  const existing = relays.get(partition.id);
  if (existing !== undefined && isRelayCurrent(api, existing)) return existing;
  existing?.waits.fail(partitionMoved(partition.id));
  relays.delete(partition.id);
  // The map's ranges include the machine's hash space (its block of 2³² hashes). The relay keeps
  // the `space` apart, and its `range` within that space.
  const range = cluster.map.entries.get(partition.id)?.range;
  // The target of a split may lead before the partition map lists it.
  const isKeyless = range === undefined && partition.keyRange.applied.version === 0;
  if (isKeyless || !mayAppendSteps(replicas, partition)) return undefined;
  const relay: Relay = {
    partition,
    term: partition.raft.currentTerm,
    map: cluster.map,
    space: spaceOfHash(range?.fromHash ?? 0),
    range: range ? plainHashes(range) : { fromHash: 0, endHash: 0 },
    service: '',
    unsentBytes: 0,
    position: 0,
    readIndex: 0,
    // Starts as after a failed read, so that the next tick reads the journal if nothing else does.
    readState: 'failed',
    unsettledByKey: new Map(),
    unaddressed: new Set(),
    awaitingReplies: new Set(),
    unparsed: new Map(),
    parsing: new Map(),
    recipients: new Map(),
    delivered: [],
    isForgetting: false,
    waits: new Waits(),
  };
  relays.set(partition.id, relay);
  return relay;
}

/** Called at every tick. */
export function tickRelays(api: Api): void {
  const { node, settings } = api;
  const relays = relaysOf(api);
  if (relays.size === 0) return;
  for (const existing of [...relays.values()]) {
    const relay = isRelayCurrent(api, existing) ? existing : replaceRelay(api, existing);
    if (relay === undefined) continue;
    const { partition, waits, recipients, awaitingReplies, unsettledByKey, delivered } = relay;
    waits.expire(nowMs(api), () => partitionMoved(partition.id));
    // Once per election timeout, look whether the answers to `awaitingReplies` messages have run.
    const isSweep = awaitingReplies.size > 0 && node.tickCount % settings.electionTicks === 0;
    if (relay.readState === 'failed' || isSweep) void readOutbox(api, relay, isSweep);
    for (const recipient of recipients.values())
      if (isRetryDue(api, recipient)) send(api, relay, recipient);
    parsePending(api, relay);
    if (delivered.length > 0) void forget(api, relay);
    else if (relay.readState === 'idle' && unsettledByKey.size + waits.length === 0)
      relays.delete(partition.id);
  }
}

function replaceRelay(api: Api, { partition }: Relay): Relay | undefined {
  return relayOf(api, api.replicas.partitions.get(partition.id) ?? partition);
}

/** Whether any relay is making progress. Messages whose delivery keeps failing do not count. */
export function isRelaying(api: Api): boolean {
  return [...relaysOf(api).values()].some(
    ({ readState, recipients, delivered }) =>
      readState !== 'idle' ||
      delivered.length > 0 ||
      [...recipients.values()].some(
        (recipient) => recipient.queue.size > 0 && recipient.failureCount < 3,
      ),
  );
}

/**
 * Reads the new messages of the journal, and sends them. Never rejects: the next tick tries again.
 * @param isSweep looks whether the journal still has the `awaitingReplies` messages, even if no
 * caller waits for them
 */
export async function readOutbox(api: Api, relay: Relay, isSweep = false): Promise<void> {
  // One read runs at a time. `again` makes the running loop read once more.
  const isBusy = relay.readState === 'busy' || relay.readState === 'again';
  relay.readState = 'again';
  if (isBusy) return;
  try {
    while (relay.readState === 'again' && isRelayCurrent(api, relay)) {
      relay.readState = 'busy';
      const index = relay.partition.applyState.lastApplied;
      const watched = isSweep || relay.waits.length > 0 ? nextWatched(relay) : [];
      const page = await readOutboxPage(api, relay, watched);
      for (const at of page.gone) noteSettled(relay, watched[at] as Relayed);
      for (const each of page.messages) enqueue(api, relay, each);
      parsePending(api, relay);
      relay.service = page.service;
      relay.unsentBytes = page.unsentBytes;
      relay.position = page.through;
      if (page.isLast) relay.readIndex = index;
      else relay.readState = 'again';
      for (const recipient of relay.recipients.values())
        if (recipient.queue.size > 0) send(api, relay, recipient);
      settleWaits(relay);
    }
    relay.readState = 'idle';
  } catch (error) {
    relay.readState = 'failed';
    noteFailure(api, relay, error);
  }
}

/**
 * The messages of `Relay.awaitingReplies` to look for next in the journal, which drops a message
 * once its answer has run. They take turns, so that none is left out for ever.
 */
function nextWatched({ awaitingReplies }: Relay): Relayed[] {
  const watched: Relayed[] = [];
  for (const message of awaitingReplies)
    if (watched.push(message) === messageLimits.countMax) break;
  for (const message of watched) if (awaitingReplies.delete(message)) awaitingReplies.add(message);
  return watched;
}

function enqueue(api: Api, relay: Relay, outboxItem: OutboxPage['messages'][number]): void {
  const { map, range, unsettledByKey } = relay;
  const { from, key } = outboxItem.message;
  // A batch covers only the hashes of the sender's range. But a command that was written to a
  // partition by its number may have a key outside that range, so it counts under the nearest hash.
  const senderHash = Math.max(hashOfKey(from, map.keyRouting), range.fromHash);
  const fromHash = Math.min(senderHash, range.endHash - 1);
  const message = { ...outboxItem.message, fromHash, hash: hashOfKey(key, map.keyRouting) };
  unsettledByKey.set(from, (unsettledByKey.get(from) ?? new Set<Relayed>()).add(message));
  if (outboxItem.receiver === undefined) relay.unaddressed.add(message);
  const recipient =
    outboxItem.receiver && recipientOf(api, relay, outboxItem.receiver, message.hash);
  if (recipient === undefined) return;
  recipient.queue.add(message);
  if (outboxItem.isPending) relay.unparsed.set(message, recipient);
  else flagIfVersionTooNew(recipient, message);
}

/**
 * Flags a message that needs a later service version than the recipient is known to run,
 * so that the recipient is asked for its version before the next batch.
 */
function flagIfVersionTooNew(recipient: Recipient, message: Relayed): void {
  if (message.firstVersion > recipient.version && recipient.retryTick === undefined)
    recipient.awaitingUpgrade = message;
}

/**
 * Starts to validate the oldest messages whose input schemas are asynchronous, at most `countMax`
 * at a time. A message cannot be sent until it is validated.
 */
function parsePending(api: Api, relay: Relay): void {
  const { unparsed, parsing } = relay;
  for (const [message, recipient] of unparsed) {
    if (parsing.size === messageLimits.countMax) return;
    unparsed.delete(message);
    parsing.set(message, recipient);
    void awaitSchemas(api, relay, { recipient, message });
  }
}

/** Never rejects: the next tick tries again. */
async function awaitSchemas(
  api: Api,
  relay: Relay,
  { recipient, message }: { readonly recipient: Recipient; readonly message: Relayed },
): Promise<void> {
  try {
    const parsed = await parseAsync(api, relay, message);
    if (parsed === null) {
      // An earlier leader has delivered it.
      recipient.queue.delete(message);
      noteSettled(relay, message);
      settleWaits(relay);
    } else flagIfVersionTooNew(recipient, Object.assign(message, parsed));
  } catch (error) {
    relay.unparsed.set(message, recipient);
    return noteFailure(api, relay, error);
  } finally {
    relay.parsing.delete(message);
  }
  if (!isRelayCurrent(api, relay)) return;
  parsePending(api, relay);
  // This message cannot leave while an earlier one of its hash is being parsed. `send` would then
  // search a long queue in vain.
  for (const [{ fromHash, position }, to] of relay.parsing)
    if (to === recipient && fromHash === message.fromHash && position < message.position) return;
  send(api, relay, recipient);
}

/**
 * The send queue (`Recipient`) for the partition that owns `hash` in the addressed service
 * (`Receiver`). Undefined while the partition map has no partitions of that service.
 */
function recipientOf(
  api: Api,
  relay: Relay,
  receiver: Receiver,
  hash: number,
): Recipient | undefined {
  const { map, recipients } = relay;
  const { machine, oldestVersion: version, newestVersion: lastVersion } = receiver;
  const space = machine === undefined ? relay.space : spaceOf(api, machine);
  if (space === undefined) return undefined;
  const partitionId = partitionOfHash(map.ranges, space * hashEnd + hash);
  const range = map.entries.get(partitionId)?.range;
  if (range === undefined || recipients.has(partitionId)) return recipients.get(partitionId);
  const recipient: Recipient = {
    partitionId,
    space,
    range: plainHashes(range),
    lastVersion,
    version,
    awaitingUpgrade: undefined,
    queue: new Set(),
    blockedPositions: new Map(),
    isBusy: false,
    isPaused: false,
    retryTick: undefined,
    failureCount: 0,
  };
  recipients.set(partitionId, recipient);
  return recipient;
}

/** @param machine empty for the option `stateMachine` */
function spaceOf({ settings, cluster: { map } }: Api, machine: string): number | undefined {
  if (machine !== '') return spaceOfName(settings, map, machine);
  const hasKeys = map.ranges[0]?.fromHash === 0;
  return hasKeys && factoryOf(settings, map, 0) === settings.stateMachine ? 0 : undefined;
}

function send(api: Api, relay: Relay, recipient: Recipient): void {
  void drainQueue(api, relay, recipient, () => {
    settleWaits(relay);
    if (relay.delivered.length >= messageLimits.countMax) void forget(api, relay);
    // The answer to a refused message may have run before this relay has learned of the refusal.
    // Then no further entry would make the relay read again.
    if (relay.awaitingReplies.size > 0 && relay.waits.length > 0) void readOutbox(api, relay);
  });
}

/**
 * Wakes the callers of `awaitMessages` whose messages are all settled. A caller names its command's
 * key and log index. Once the journal is read up to that index, the wait covers the key's messages
 * up to the position read, and no later ones.
 */
function settleWaits({ waits, readIndex, position, unsettledByKey, unaddressed }: Relay): void {
  waits.settle((wanted: WantedMessages) => {
    if (readIndex < wanted.index) return undefined;
    wanted.position ??= position;
    // True ends the wait, and undefined lets it continue.
    for (const message of unsettledByKey.get(wanted.key) ?? [])
      if (message.timestamp >= wanted.sentAt || !unaddressed.has(message))
        return message.position > wanted.position || undefined;
    return true;
  });
}

/** Deletes the received messages from the journal. Never rejects: the next tick tries again. */
async function forget(api: Api, relay: Relay): Promise<void> {
  const { replicas } = api;
  const { partition, delivered } = relay;
  if (relay.isForgetting) return;
  relay.isForgetting = true;
  try {
    do {
      if (!isRelayCurrent(api, relay)) return;
      let remainingBytes = messageEntryBytesMax(api);
      const end = delivered.findIndex((each, at) => {
        remainingBytes -= Buffer.byteLength(JSON.stringify(each));
        return remainingBytes < 0 && at > 0;
      });
      const messages = delivered.slice(0, end === -1 ? undefined : end);
      const data = encodeMessageStep({ kind: 'forget', messages, service: relay.service });
      const write = checkedWrite(replicas, messagesType, data, {
        forward: false,
        _isUrgent: 'always',
      });
      await writeHere(replicas, partition, write, routedVersion(replicas, partition.id));
      delivered.splice(0, messages.length);
    } while (delivered.length >= messageLimits.countMax);
  } catch (error) {
    noteFailure(api, relay, error);
  } finally {
    relay.isForgetting = false;
  }
}

function noteFailure({ observe }: Api, { partition }: Relay, error: unknown): void {
  const level = isKommanderError(error) ? 'debug' : 'warn';
  observe({ level, name: 'messages-not-relayed', fields: { partitionId: partition.id, error } });
}
