// Answers the calls of peers (`calling.ts`).

import { decode, encode } from '../base/codec.ts';
import { type ErrorCode, isKommanderError, KommanderError } from '../base/errors.ts';
import { type CallItem, Lane, type NodeId } from '../ports/transport.ts';
import { balanceTopics } from './control/balance/balancer.ts';
import { commitTopic, mapTopic, mapVersionTopic } from './control/map/committing.ts';
import { replicaTopic, stepTopic } from './control/map/range-calls.ts';
import { clockTopic } from './control/time/peer-clocks.ts';
import type { Host } from './host.ts';
import { type Topic, unavailable, unknownCallReason } from './peers/calls.ts';
import { sampleTopic } from './replica/comparison/sampling.ts';
import { verdictTopic } from './replica/comparison/verdicts.ts';
import { progressTopic } from './replica/lag/surveys.ts';
import { shortageTopic } from './replica/memory/measuring.ts';
import { snapshotTopic } from './replica/ranges/screening.ts';
import { promiseTopic } from './replica/reads/promises.ts';
import { leaseIndexTopic } from './replica/reads/reads.ts';
import { scheduleTurn } from './replica/turns.ts';
import { backupTopics } from './services/backup/remote-copies.ts';
import { rebuildTopic } from './services/comparison/rebuilding.ts';
import { compareTopic } from './services/comparison/verifying.ts';
import { diagnosisTopics } from './services/diagnosis/topics.ts';
import { pageTopic } from './services/feed/serving.ts';
import {
  queryTopic,
  timedQueryTopic,
  transferTopic,
  writeTopic,
} from './services/routing/remote.ts';
import { replicaQueryTopic } from './services/routing/replica-query.ts';
import { ledgerTopic } from './services/sessions/asking.ts';
import { ticketsTopic } from './services/sessions/tickets.ts';
import { upgradeTopic } from './services/upgrade/report.ts';

const topics: readonly Topic<unknown, unknown>[] = [
  ...[writeTopic, queryTopic, transferTopic, ledgerTopic, ticketsTopic],
  ...[commitTopic, mapTopic, mapVersionTopic],
  ...[stepTopic, replicaTopic, snapshotTopic],
  ...[pageTopic, replicaQueryTopic],
  ...[promiseTopic, leaseIndexTopic, timedQueryTopic],
  ...[sampleTopic, verdictTopic, compareTopic, rebuildTopic],
  clockTopic,
  shortageTopic,
  progressTopic,
  upgradeTopic,
  ...balanceTopics,
  ...diagnosisTopics,
  ...backupTopics,
];

/** Errors that the caller would take for its own node's. */
const ownErrors: ReadonlySet<ErrorCode> = new Set([
  'NODE_CLOSED',
  'NODE_REMOVED',
  'NODE_REPLACED',
  'NODE_OUTDATED',
  'NODE_COPIED',
  'REPLICA_STOPPED',
  'APPLY_FAILED',
  'WAL_FAILED',
]);

const noBytes = new Uint8Array(0);

/** Never rejects. */
export async function handleCall(host: Host, from: NodeId, item: CallItem): Promise<void> {
  const { nodeId } = host.settings;
  let bytes: Uint8Array = noBytes;
  let failure: KommanderError | undefined;
  try {
    const topic = topics.find(({ name }) => name === item.topic);
    if (topic === undefined) throw unavailable(nodeId, unknownCallReason, false);
    const response = await topic.answer(host, decode(topic.request, item.bytes), from);
    bytes = sendable(host, encode(topic.response, response));
  } catch (error) {
    failure = forCaller(nodeId, error);
    if (!isKommanderError(error))
      host.observe({ level: 'warn', name: 'item-refused', fields: { from, kind: 'call', error } });
  }
  if (!host.replicaIds.has(from)) return;
  host.outbox.queue(from, Lane.bulk, {
    kind: 'callResponse',
    requestId: item.requestId,
    bytes,
    refused: failure && { code: failure.code, message: failure.message, details: failure.details },
    mayHaveCommitted: failure?.mayHaveCommitted ?? false,
  });
  scheduleTurn(host);
}

/** Room in a frame for the other fields of a response. */
const overheadBytes = 1_024;

/** The transport would drop a larger response, and its caller would wait in vain. @throws REQUEST_REFUSED */
function sendable({ transport }: Host, bytes: Uint8Array): Uint8Array {
  if (bytes.byteLength + overheadBytes <= (transport.frameBytesMax ?? Infinity)) return bytes;
  const reason = `its result has ${bytes.byteLength} bytes, too many for a frame`;
  throw new KommanderError(
    `the request was carried out, but ${reason}; ask a node with a replica, or raise frameBytesMax`,
    { code: 'REQUEST_REFUSED', details: { reason }, mayHaveCommitted: true },
  );
}

function forCaller(nodeId: NodeId, error: unknown): KommanderError {
  if (!isKommanderError(error)) return unavailable(nodeId, 'it met an error, see its log', true);
  if (!ownErrors.has(error.code)) return error;
  return unavailable(nodeId, `it has stopped (${error.code})`, error.mayHaveCommitted);
}
