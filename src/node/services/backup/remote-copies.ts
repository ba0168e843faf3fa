// Copies the partitions of which the node that makes a backup has no replica. Their leader lends it a copy: it holds one, and
// gives it piece by piece. Every call may be repeated. A loan that is not renewed ends by itself.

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
import { FreeKommanderError, isKommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { roundTripLimits } from '../../control/operation.ts';
import type { PeerCall, Topic } from '../../peers/calls.ts';
import { callPeer } from '../../peers/calls.ts';
import { poll, retry, retryOn, throwWithoutEffect } from '../../peers/retry.ts';
import { callLeader, ledPartition } from '../../replica/leadership/leader-calls.ts';
import { partitionOf } from '../../replica/replicas.ts';
import type { ReadResult } from '../../shared/api/node.ts';
import { limitsOf } from '../../shared/call-options.ts';
import type { SnapshotPart } from '../../shared/formats/snapshot-descriptor.ts';
import { takeRequestId } from '../../shared/lifecycle.ts';
import type { CopyFacts, CopyPiece, HeldCopy, Loan } from '../state/backup.ts';
import type { Services } from '../state/context.ts';
import {
  type BackupWork,
  catchUpHere,
  holdHere,
  notCopied,
  stepLimits,
  type VersionedRange,
  type WantedCopy,
} from './local-copies.ts';

/** Election timeouts for which a loan lasts, and after which the borrower renews it. */
const loanRounds = 120;
const renewalRounds = 30;

/** A node whose replica has applied everything that was acknowledged before the backup. */
export interface CaughtUp extends ReadResult {
  readonly nodeId: NodeId;
}

interface LoanName {
  readonly partitionId: PartitionId;
  readonly loanId: number;
}

/** Finds the leader. @throws NO_LEADER, PEER_UNAVAILABLE, and as a read */
export function catchUpThere(work: BackupWork, request: VersionedRange): Promise<CaughtUp> {
  const { services } = work;
  const limits = roundTripLimits({ control: services.control, limits: stepLimits(work) });
  const call = { topic: catchUpTopic, request, limits };
  return callLeader(
    services.replicas,
    partitionOf(services.replicas, request.partitionId),
    call,
  ).catch(throwWithoutEffect);
}

/** Waits for the copy as long as `peer` answers. @throws PEER_UNAVAILABLE, and as `holdHere` */
export async function holdThere(
  work: BackupWork,
  peer: NodeId,
  wanted: WantedCopy,
): Promise<HeldCopy> {
  const { services } = work;
  const name = { partitionId: wanted.partitionId, loanId: takeRequestId(services.node) };
  const release = keepRenewing(services, peer, name);
  async function* pieces(first: number): AsyncGenerator<CopyPiece> {
    for (let start = first; ; ) {
      const piece = await ask(work, peer, { topic: pieceTopic, request: { ...name, start } });
      if (piece === undefined) return;
      start = piece.end;
      yield piece;
    }
  }
  try {
    // A snapshot takes as long as its state needs.
    const facts = await poll(services.peers, { deadlineMs: Infinity, signal: work.signal }, () =>
      ask(work, peer, { topic: holdTopic, request: { ...wanted, ...name } }),
    );
    return { facts: must(facts, 'a poll without a deadline ends with a result'), pieces, release };
  } catch (error) {
    release();
    throw error;
  }
}

/** @returns the function that ends the loan */
function keepRenewing(services: Services, peer: NodeId, request: LoanName): () => void {
  const { clock, electionMs } = services.settings;
  const tell = (topic: Topic<LoanName, void>): void => {
    callPeer(services.peers, peer, {
      topic,
      request,
      limits: limitsOf(services.replicas, {}),
    }).catch((error: unknown) => {
      services.observe({ level: 'debug', name: 'backup-call-failed', fields: { peer, error } });
    });
  };
  const pauseMs = renewalRounds * electionMs;
  const renew = (): void => {
    if (services.node.state !== 'running') return;
    tell(renewTopic);
    timer = clock.setTimer(pauseMs, renew);
  };
  let timer = clock.setTimer(pauseMs, renew);
  return () => {
    timer.cancel();
    tell(releaseTopic);
  };
}

const whenUnanswered = retryOn('PEER_UNAVAILABLE');
const diskErrors: ReadonlySet<string> = new Set(['DISK_FULL', 'SNAPSHOT_CORRUPT', 'WAL_CORRUPT']);

function ask<Request, Response>(
  work: BackupWork,
  peer: NodeId,
  call: Omit<PeerCall<Request, Response>, 'limits'>,
): Promise<Response> {
  const { services } = work;
  const limits = stepLimits(work);
  const attempt = (): Promise<Response> =>
    callPeer(services.peers, peer, {
      ...call,
      limits: roundTripLimits({ control: services.control, limits }),
    }).catch(throwWithoutEffect);
  return retry(services.peers, limits, whenUnanswered, attempt).catch((error: unknown) => {
    if (!isKommanderError(error) || !diskErrors.has(error.code)) throw error;
    const { code, details, message } = error;
    throw new FreeKommanderError(`on node "${peer}": ${message}`, {
      code,
      details,
      mayHaveCommitted: false,
    });
  });
}

const loanName = { partitionId: whole, loanId: whole };
const place = { index: whole, term: whole, timestamp: whole };
const parts = list(record<SnapshotPart>({ name: text, byteLength: whole }), 64);

const catchUpTopic: Topic<VersionedRange, CaughtUp, Services> = {
  name: 'backup-catch-up',
  request: record<VersionedRange>({ partitionId: whole, rangeVersion: whole }),
  response: record<CaughtUp>({ nodeId: text, index: whole, term: whole }),
  async answer(services, range) {
    ledPartition(services.replicas, range.partitionId);
    const position = await catchUpHere({ services, signal: undefined }, range);
    return { ...position, nodeId: services.settings.nodeId };
  },
};

/** The response is undefined until the copy is held. */
const holdTopic: Topic<LoanName & WantedCopy, CopyFacts | undefined, Services> = {
  name: 'backup-hold',
  request: record<LoanName & WantedCopy>({ ...loanName, rangeVersion: whole, index: whole }),
  response: optional(
    variant<CopyFacts>({
      state: { ...place, machineIndex: whole, parts },
      log: { ...place, baseIndex: whole, baseTerm: whole },
    }),
  ),
  answer(services, request, from) {
    const { id } = partitionOf(services.replicas, request.partitionId);
    const formerId = services.backups.loans.get(`${id} ${from}`)?.loanId ?? 0;
    if (formerId < request.loanId) void lend(services, from, request);
    const { outcome } = renewedLoan(services, from, request);
    if (outcome?.status === 'rejected') throw outcome.reason;
    return outcome?.value.facts;
  },
};

/** The response is undefined after the last piece. */
const pieceTopic: Topic<LoanName & { readonly start: number }, CopyPiece | undefined, Services> = {
  name: 'backup-piece',
  request: record({ ...loanName, start: whole }),
  response: optional(record<CopyPiece>({ end: whole, bytes: block })),
  async answer(services, request, from) {
    const { outcome } = renewedLoan(services, from, request);
    if (outcome?.status !== 'fulfilled') throw notHeld(services, request);
    for await (const piece of outcome.value.pieces(request.start)) return piece;
    return undefined;
  },
};

const renewTopic: Topic<LoanName, void, Services> = {
  name: 'backup-renew',
  request: record<LoanName>(loanName),
  response: nothing,
  answer(services, name, from) {
    renewedLoan(services, from, name);
  },
};

const releaseTopic: Topic<LoanName, void, Services> = {
  ...renewTopic,
  name: 'backup-release',
  answer: (services, name, from) => endLoan(services, from, name),
};

export const backupTopics: readonly Topic<unknown, unknown, Services>[] = [
  catchUpTopic,
  holdTopic,
  pieceTopic,
  renewTopic,
  releaseTopic,
];

/** Never rejects: the loan keeps the error for its borrower. */
async function lend(
  services: Services,
  peer: NodeId,
  request: LoanName & WantedCopy,
): Promise<void> {
  const { partitionId, loanId } = request;
  endLoan(services, peer, request);
  const loan: Loan = {
    loanId,
    ended: new AbortController(),
    expiry: undefined,
    outcome: undefined,
  };
  const { signal } = loan.ended;
  services.backups.loans.set(`${partitionId} ${peer}`, loan);
  [loan.outcome] = await Promise.allSettled([holdHere({ services, signal }, request)]);
  if (signal.aborted && loan.outcome.status === 'fulfilled') loan.outcome.value.release();
}

function renewedLoan(services: Services, peer: NodeId, name: LoanName): Loan {
  const { clock, electionMs } = services.settings;
  const loan = services.backups.loans.get(`${name.partitionId} ${peer}`);
  if (loan?.loanId !== name.loanId) throw notHeld(services, name);
  loan.expiry?.cancel();
  loan.expiry = clock.setTimer(loanRounds * electionMs, () => endLoan(services, peer, name));
  return loan;
}

/** Ends this loan, or an earlier one of the same partition. */
function endLoan({ backups: { loans } }: Services, peer: NodeId, name: LoanName): void {
  const key = `${name.partitionId} ${peer}` as const;
  const loan = loans.get(key);
  if (loan === undefined || loan.loanId > name.loanId) return;
  loans.delete(key);
  loan.expiry?.cancel();
  loan.ended.abort();
  if (loan.outcome?.status === 'fulfilled') loan.outcome.value.release();
}

function notHeld({ settings }: Services, { partitionId }: LoanName): Error {
  return notCopied(
    partitionId,
    `"${settings.nodeId}" has dropped its copy, after a restart or a long silence`,
  );
}
