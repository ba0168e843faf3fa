// A command may send messages, which are commands for other keys or services. The option
// `waitForMessages` lets its caller wait until they have run. The node asks the leader of the
// partition that has the command's key, because that leader relays the messages and gets their
// answers. After a failover, a split or a merge, it asks whichever node then leads that key.
// `awaitMessages` is the caller's side of that RPC, and `messagesTopic` the leader's.

import { nothing, record, text, whole } from '../../base/codec.ts';
import { isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { hashEnd, hashOfKey, partitionOfHash } from '../../cluster/hash-ranges.ts';
import type { Api } from '../../node/api/index.ts';
import { retry, type Topic } from '../../node/peers/index.ts';
import {
  type Addressed,
  absentMachines,
  addressed,
  callLeader,
  checkedRead,
  isAtVersion,
  ledPartition,
  partitionMoved,
  partitionOf,
  readHere,
  routedVersion,
  servePage,
} from '../../node/replica/index.ts';
import type { WaitOptions } from '../../node/shared/index.ts';
import { limitsOf, nowMs, payloadTimestamp, spaceOfName, waited } from '../../node/shared/index.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { EntryKind, type LogIndex } from '../../raft/types.ts';
import type { SendingCommand } from '../state.ts';
import { readOutbox, relayOf } from './relay.ts';

/** @throws WAIT_TIMEOUT, ABORTED, NODE_CLOSED; each says that the command has taken effect */
export async function awaitMessages(
  api: Api,
  { machine, key, ...commit }: SendingCommand,
  options: WaitOptions,
): Promise<void> {
  const { replicas, peers, settings, cluster } = api;
  // Each service has its own block of `hashEnd` key hashes (a space) in the partition map.
  const space = (machine && spaceOfName(settings, cluster.map, machine)) || 0;
  const hash = space * hashEnd + hashOfKey(key, cluster.map.keyRouting);
  const overallLimits = limitsOf(replicas, options);
  const policy = { isIdempotent: true, mayRetry: (error: Error) => !isFinal(error) };
  try {
    await retry(peers, overallLimits, policy, () => {
      const partitionId = partitionOfHash(cluster.map.ranges, hash);
      // The leader waits only this long, and is then asked again.
      const timeoutMs = Math.ceil(settings.electionMs / 2);
      const rangeVersion = routedVersion(replicas, partitionId);
      // If the key has moved, the command's index means nothing in its new partition. The highest
      // index makes that partition's leader catch up with all that is committed.
      const index = partitionId === commit.partitionId ? commit.index : Number.MAX_SAFE_INTEGER;
      // A leader that has gone silent must not use up the caller's time.
      const deadlineMs = Math.min(overallLimits.deadlineMs, nowMs(api) + 2 * timeoutMs);
      return callLeader(replicas, partitionOf(replicas, partitionId), {
        topic: messagesTopic,
        request: { partitionId, rangeVersion, timeoutMs, key, index },
        limits: { deadlineMs, signal: overallLimits.signal },
      });
    });
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    const cause = isKommanderError(error.cause) ? error.cause : error;
    const { code, details } = isFinal(cause)
      ? cause
      : ({ code: 'WAIT_TIMEOUT', details: { timeoutMs: options.timeoutMs } } as const);
    throw new UntypedKommanderError(
      'the command has taken effect, but the wait for its messages has ended; they will still run, and `kommander explain` says why if they wait for long. Repeat the command only with the same idempotencyKey',
      { code, details, cause, mayHaveCommitted: true },
    );
  }
}

function isFinal(error: Error): boolean {
  return isKommanderError(error, 'ABORTED') || isKommanderError(error, 'NODE_CLOSED');
}

type DeliveryRequest = Addressed & Pick<SendingCommand, 'key' | 'index'>;

export const messagesTopic: Topic<DeliveryRequest, void, Api> = {
  name: 'messages',
  request: record<DeliveryRequest>({ ...addressed, key: text, index: whole }),
  response: nothing,
  isReadOnly: true,
  async answer(api, { partitionId, rangeVersion, timeoutMs, key, index }) {
    const { replicas } = api;
    const partition = ledPartition(replicas, partitionId);
    const limits = checkedRead(replicas, { timeoutMs });
    if (partition.applyState.lastApplied < index)
      await readHere(replicas, partition, limits, rangeVersion);
    // Earlier messages to an absent service would hold every later call of their key.
    const sentAt =
      absentMachines(replicas).length > 0 ? await timestampAt(api, partitionId, index) : 0;
    if (!isAtVersion(partition, rangeVersion)) throw partitionMoved(partitionId);
    // A service without a name has no messages to wait for.
    if (partition.versionState?.facts.hasName !== true) return;
    const relay = relayOf(api, partition);
    if (relay === undefined) throw partitionMoved(partitionId);
    await waited<true>(limits, (wait) => {
      relay.waits.add(wait, { key, index: partition.applyState.lastApplied, sentAt });
      // The relay is the leader's state for delivering messages. It reads the unsent ones from the
      // partition's state, and ends the wait if none of this key is left.
      void readOutbox(api, relay);
    });
  },
};

/** 0 if the log does not have that entry. */
async function timestampAt(
  { replicas }: Api,
  partitionId: PartitionId,
  fromIndex: LogIndex,
): Promise<Timestamp> {
  const waiting = { signal: undefined, waitsIndefinitely: false };
  const page = await servePage(replicas, { partitionId, fromIndex, waitMs: 0 }, waiting);
  const entry = page.kind === 'page' ? page.entries[0] : undefined;
  return entry?.kind === EntryKind.normal && entry.end > entry.start ? payloadTimestamp(entry) : 0;
}
