// Fetches partition copies from peers, when the node that takes a backup has no usable replica. A
// peer, usually the leader, pins ("holds") a copy for that node and sends it in chunks ("pieces").
// Every call is safe to retry. A hold is a lease: it expires unless it is renewed. Each `Topic`
// below is one peer RPC, whose `answer` runs on that peer.

import { must } from '../../../base/assert.ts';
import {
  block,
  list,
  nothing,
  optional,
  record,
  text,
  variant,
  whole,
} from '../../../base/codec.ts';
import { isKommanderError, UntypedKommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { roundTripLimits } from '../../control/index.ts';
import type { PeerCall, Topic } from '../../peers/index.ts';
import { callPeer, poll, retry, retryOn, throwWithoutEffect } from '../../peers/index.ts';
import { callLeader, ledPartition, partitionOf } from '../../replica/index.ts';
import type { ReadResult, SnapshotPart } from '../../shared/index.ts';
import { limitsOf, takeRequestId } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { CopyFacts, CopyPiece, HeldCopy, PeerHold } from '../state/copies.ts';
import {
  type BackupWork,
  backupCallLimits,
  type CopyPosition,
  catchUpLocally,
  holdLocalCopy,
  localServiceVersion,
  notCopiedError,
  type VersionedRange,
  type WantedCopy,
} from './local-copies.ts';

/**
 * In election timeouts: how long a hold lasts, and how often the node that makes the backup renews
 * it.
 */
const leaseElectionTimeouts = 120;
const renewalElectionTimeouts = 30;

/** A node whose replica has applied everything that was acknowledged before the backup. */
export interface CaughtUp extends ReadResult {
  readonly nodeId: NodeId;
}

interface HoldName {
  readonly partitionId: PartitionId;
  readonly holdId: number;
}

/** Finds the leader. @throws NO_LEADER, PEER_UNAVAILABLE, and as a read */
export function catchUpOnLeader(work: BackupWork, request: VersionedRange): Promise<CaughtUp> {
  const { api } = work;
  const limits = roundTripLimits({ control: api.control, limits: backupCallLimits(work) });
  const call = { topic: locateTopic, request, limits };
  const partition = partitionOf(api.replicas, request.partitionId);
  return callLeader(api.replicas, partition, call).catch(throwWithoutEffect);
}

/**
 * Waits for the copy as long as `peer` answers. @throws PEER_UNAVAILABLE, and as `holdLocalCopy`
 */
export async function holdRemoteCopy(
  work: BackupWork,
  peer: NodeId,
  wanted: WantedCopy,
): Promise<HeldCopy> {
  const { api } = work;
  const name = { partitionId: wanted.partitionId, holdId: takeRequestId(api.node) };
  const free = keepRenewing(api, peer, name);
  async function* chunks(first: number): AsyncGenerator<CopyPiece> {
    for (let start = first; ;) {
      const piece = await callWithRetries(work, peer, {
        topic: pieceTopic,
        request: { ...name, start },
      });
      if (piece === undefined) return;
      start = piece.end;
      yield piece;
    }
  }
  try {
    const topic = wanted.holdsLog
      ? holdWithLogTopic
      : wanted.isSealed
        ? holdSealedTopic
        : holdTopic;
    // A snapshot takes as long as its state needs.
    const facts = await poll(api.peers, { deadlineMs: Infinity, signal: work.signal }, () =>
      callWithRetries(work, peer, { topic, request: { ...wanted, ...name } }),
    );
    return { facts: must(facts, 'a poll without a deadline ends with a result'), chunks, free };
  } catch (error) {
    free();
    throw error;
  }
}

/** @throws PEER_UNAVAILABLE, and as `localServiceVersion` */
export function versionOn(
  work: BackupWork,
  nodeId: NodeId,
  request: CopyPosition,
): Promise<number> {
  return callWithRetries(work, nodeId, { topic: versionTopic, request });
}

/** @returns the function that ends the hold */
function keepRenewing(api: Api, peer: NodeId, request: HoldName): () => void {
  const { clock, electionMs } = api.settings;
  const notifyPeer = (topic: Topic<HoldName, void>): void => {
    const limits = limitsOf(api, {});
    callPeer(api.peers, peer, { topic, request, limits }).catch((error: unknown) => {
      const level = isKommanderError(error) ? 'debug' : 'error';
      api.observe({ level, name: 'backup-call-failed', fields: { peer, error } });
    });
  };
  const pauseMs = renewalElectionTimeouts * electionMs;
  const renew = (): void => {
    if (api.node.state !== 'running') return;
    notifyPeer(renewTopic);
    timer = clock.setTimer(pauseMs, renew);
  };
  let timer = clock.setTimer(pauseMs, renew);
  return () => {
    timer.cancel();
    notifyPeer(freeTopic);
  };
}

const whenUnanswered = retryOn('PEER_UNAVAILABLE');
const diskErrors: ReadonlySet<string> = new Set(['DISK_FULL', 'SNAPSHOT_CORRUPT', 'WAL_CORRUPT']);

function callWithRetries<Request, Response>(
  work: BackupWork,
  peer: NodeId,
  call: Omit<PeerCall<Request, Response>, 'limits'>,
): Promise<Response> {
  const { api } = work;
  const limits = backupCallLimits(work);
  const attempt = (): Promise<Response> =>
    callPeer(api.peers, peer, {
      ...call,
      limits: roundTripLimits({ control: api.control, limits }),
    }).catch(throwWithoutEffect);
  return retry(api.peers, limits, whenUnanswered, attempt).catch((error: unknown) => {
    if (!isKommanderError(error) || !diskErrors.has(error.code)) throw error;
    const { code, details, message } = error;
    throw new UntypedKommanderError(`on node "${peer}": ${message}`, {
      code,
      details,
      mayHaveCommitted: false,
    });
  });
}

const holdName = { partitionId: whole, holdId: whole };
const positionFields = { index: whole, term: whole, timestamp: whole };
const parts = list(record<SnapshotPart>({ name: text, byteLength: whole }), 64);

const locateTopic: Topic<VersionedRange, CaughtUp, Api> = {
  name: 'backup-locate',
  request: record<VersionedRange>({ partitionId: whole, rangeVersion: whole }),
  response: record<CaughtUp>({ nodeId: text, index: whole, term: whole }),
  answer: (api, range) => catchUpAsLeader({ api, signal: undefined }, range),
};

async function catchUpAsLeader(work: BackupWork, range: VersionedRange): Promise<CaughtUp> {
  const { replicas, settings } = work.api;
  ledPartition(replicas, range.partitionId);
  return { ...(await catchUpLocally(work, range)), nodeId: settings.nodeId };
}

/** The response is undefined until the copy is held. */
const holdTopic: Topic<HoldName & WantedCopy, CopyFacts | undefined, Api> = {
  name: 'backup-hold',
  request: record<HoldName & Omit<WantedCopy, 'holdsLog' | 'isSealed'>>({
    ...holdName,
    rangeVersion: whole,
    index: whole,
  }),
  response: optional(
    variant<CopyFacts>({
      state: { ...positionFields, machineIndex: whole, parts },
      log: { ...positionFields, baseIndex: whole, baseTerm: whole },
    }),
  ),
  answer(api, request, from) {
    const { id } = partitionOf(api.replicas, request.partitionId);
    const formerId = api.peerHolds.get(`${id} ${from}`)?.holdId ?? 0;
    if (formerId < request.holdId) void beginHold(api, from, request);
    const { outcome } = renewedHold(api, from, request);
    if (outcome?.status === 'rejected') throw outcome.reason;
    return outcome?.value.facts;
  },
};

const holdWithLogTopic: typeof holdTopic = {
  ...holdTopic,
  name: 'backup-hold-with-log',
  answer: (api, request, from) => holdTopic.answer(api, { ...request, holdsLog: true }, from),
};

const holdSealedTopic: typeof holdTopic = {
  ...holdTopic,
  name: 'backup-hold-sealed',
  answer: (api, request, from) => holdTopic.answer(api, { ...request, isSealed: true }, from),
};

const versionTopic: Topic<CopyPosition, number, Api> = {
  name: 'backup-version',
  isReadOnly: true,
  request: record<CopyPosition>({ partitionId: whole, index: whole }),
  response: whole,
  answer: localServiceVersion,
};

/** The response is undefined after the last piece. */
const pieceTopic: Topic<HoldName & { readonly start: number }, CopyPiece | undefined, Api> = {
  name: 'backup-piece',
  request: record({ ...holdName, start: whole }),
  response: optional(record<CopyPiece>({ end: whole, bytes: block })),
  async answer(api, request, from) {
    const { outcome } = renewedHold(api, from, request);
    if (outcome?.status !== 'fulfilled') throw notHeldError(api, request);
    for await (const piece of outcome.value.chunks(request.start)) return piece;
    return undefined;
  },
};

const renewTopic: Topic<HoldName, void, Api> = {
  name: 'backup-renew',
  request: record<HoldName>(holdName),
  response: nothing,
  answer(api, name, from) {
    renewedHold(api, from, name);
  },
};

const freeTopic: Topic<HoldName, void, Api> = {
  ...renewTopic,
  name: 'backup-release',
  answer: (api, name, from) => endHold(api, from, name),
};

export const copyTopics: readonly Topic<unknown, unknown, Api>[] = [
  locateTopic,
  holdTopic,
  holdWithLogTopic,
  holdSealedTopic,
  versionTopic,
  pieceTopic,
  renewTopic,
  freeTopic,
];

/** Never rejects: the hold keeps the error for the peer. */
async function beginHold(api: Api, peer: NodeId, request: HoldName & WantedCopy): Promise<void> {
  const { partitionId, holdId } = request;
  endHold(api, peer, request);
  const hold: PeerHold = {
    holdId,
    endController: new AbortController(),
    expiry: undefined,
    outcome: undefined,
  };
  const { signal } = hold.endController;
  api.peerHolds.set(`${partitionId} ${peer}`, hold);
  [hold.outcome] = await Promise.allSettled([holdLocalCopy({ api, signal }, request)]);
  if (signal.aborted && hold.outcome.status === 'fulfilled') hold.outcome.value.free();
}

function renewedHold(api: Api, peer: NodeId, name: HoldName): PeerHold {
  const { clock, electionMs } = api.settings;
  const hold = api.peerHolds.get(`${name.partitionId} ${peer}`);
  if (hold?.holdId !== name.holdId) throw notHeldError(api, name);
  hold.expiry?.cancel();
  hold.expiry = clock.setTimer(leaseElectionTimeouts * electionMs, () => endHold(api, peer, name));
  return hold;
}

/** Ends this hold, or an earlier one of the same partition. */
function endHold({ peerHolds }: Api, peer: NodeId, name: HoldName): void {
  const key = `${name.partitionId} ${peer}` as const;
  const hold = peerHolds.get(key);
  if (hold === undefined || hold.holdId > name.holdId) return;
  peerHolds.delete(key);
  hold.expiry?.cancel();
  hold.endController.abort();
  if (hold.outcome?.status === 'fulfilled') hold.outcome.value.free();
}

function notHeldError({ settings }: Api, { partitionId }: HoldName): Error {
  return notCopiedError(
    partitionId,
    `"${settings.nodeId}" has dropped its copy, after a restart or a long silence`,
  );
}
