// Submits a request to the session table, which deduplicates writes, through this node's replica.

import type {
  CommitResult,
  Expiry,
  OutgoingPayload,
  SessionRequest,
  WaitLimits,
} from '../../shared/index.ts';
import { Wait } from '../../shared/index.ts';
import { submitProposal } from '../proposals/proposals.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { LocalOrigin, Proposal } from '../state/proposals.ts';
import type { SessionOutcome } from '../state/sessions.ts';

export interface SessionAttempt {
  readonly request: SessionRequest | Expiry;
  /** The request, encoded. */
  readonly payload: OutgoingPayload;
  readonly rangeVersion: number;
  readonly mayForward: boolean;
  readonly limits: WaitLimits;
}

/** Resolves when the entry is applied here. */
export function submitAttempt(
  replicas: Replicas,
  partition: Partition,
  { request, payload, rangeVersion, mayForward, limits }: SessionAttempt,
): Promise<SessionOutcome> {
  const { promise, resolve, reject } = Promise.withResolvers<SessionOutcome>();
  const wait = new Wait<CommitResult>(
    ({ result }) => resolve(result as SessionOutcome),
    reject,
    limits,
  );
  if (wait.isSettled) return promise;
  const origin = new LocalOrigin(wait);
  const handling = { isBatch: false, mayForward, origin, rangeVersion, request };
  try {
    submitProposal(replicas, partition, new Proposal([payload], handling));
  } catch (error) {
    wait.fail(error as Error);
  }
  return promise;
}
