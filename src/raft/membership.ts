// How a change turns one configuration into the next (dissertation 4.1 and 4.3): simple changes
// affect at most one voter, all others use joint consensus. `replication.ts` decides when a change
// may be proposed.

import { assert } from '../base/assert.ts';
import {
  type ConfChange,
  ConfChangeKind,
  isLeaveJoint,
  type SingleChange,
  Transition,
} from './conf-change.ts';
import type { ConfState, ReplicaId } from './types.ts';

/** The change is not allowed in this configuration. The message says why. */
export class ConfChangeError extends Error {
  override readonly name = 'ConfChangeError';
}

export function isJoint(conf: ConfState): boolean {
  return conf.votersOutgoing.length > 0;
}

/** Whether `id` votes in either half. */
export function isVoter(conf: ConfState, id: ReplicaId): boolean {
  return conf.voters.includes(id) || conf.votersOutgoing.includes(id);
}

/** Whether `id` is a voter or a learner. */
export function isMember(conf: ConfState, id: ReplicaId): boolean {
  return isVoter(conf, id) || conf.learners.includes(id);
}

/** All members, ascending. */
export function membersOf(conf: ConfState): ReplicaId[] {
  if (conf.learners.length === 0) return votersOf(conf);
  return ascending(new Set([...conf.voters, ...conf.votersOutgoing, ...conf.learners]));
}

/** All replicas that vote in either half, ascending. */
export function votersOf(conf: ConfState): ReplicaId[] {
  if (!isJoint(conf)) return [...conf.voters];
  return ascending(new Set([...conf.voters, ...conf.votersOutgoing]));
}

/**
 * The configuration after `change`.
 *
 * @throws ConfChangeError
 */
export function changedConfState(conf: ConfState, change: ConfChange): ConfState {
  if (isLeaveJoint(change)) return leaveJoint(conf);
  if (change.transition === Transition.auto && change.changes.length <= 1) {
    return changeSimple(conf, change.changes);
  }
  const autoLeave = change.transition !== Transition.jointExplicit;
  return enterJoint(conf, change.changes, autoLeave);
}

/**
 * Changes at most one voter; learners freely.
 *
 * @throws ConfChangeError
 */
export function changeSimple(conf: ConfState, changes: readonly SingleChange[]): ConfState {
  if (isJoint(conf)) {
    throw new ConfChangeError("can't apply simple config change in joint config");
  }
  const draft = draftOf(conf);
  applyChanges(draft, changes);
  if (symmetricDifference(conf.voters, draft.voters) > 1) {
    throw new ConfChangeError('more than one voter changed without entering joint config');
  }
  return confStateOf(draft);
}

/**
 * Makes the current voters the outgoing half, and applies `changes` to the incoming half.
 *
 * @throws ConfChangeError
 */
export function enterJoint(
  conf: ConfState,
  changes: readonly SingleChange[],
  autoLeave: boolean,
): ConfState {
  if (isJoint(conf)) throw new ConfChangeError('config is already joint');
  if (conf.voters.length === 0) throw new ConfChangeError("can't make a zero-voter config joint");
  const draft = draftOf(conf);
  draft.votersOutgoing = new Set(conf.voters);
  draft.autoLeave = autoLeave;
  applyChanges(draft, changes);
  return confStateOf(draft);
}

/**
 * Drops the outgoing half. Demoted voters become learners only now: until then they vote in the
 * outgoing half, and no replica may be a voter and a learner at once.
 *
 * @throws ConfChangeError
 */
export function leaveJoint(conf: ConfState): ConfState {
  if (!isJoint(conf)) throw new ConfChangeError("can't leave a non-joint config");
  const draft = draftOf(conf);
  for (const id of draft.learnersNext) draft.learners.add(id);
  draft.learnersNext.clear();
  draft.votersOutgoing.clear();
  draft.autoLeave = false;
  return confStateOf(draft);
}

/** Checks the invariants of a configuration. */
export function checkConfState(conf: ConfState): void {
  for (const list of [conf.voters, conf.votersOutgoing, conf.learners, conf.learnersNext]) {
    for (let i = 1; i < list.length; i++) {
      assert((list[i - 1] as number) < (list[i] as number), 'members are listed once, ascending');
    }
  }
  for (const id of conf.learners) assert(!isVoter(conf, id), 'a learner does not vote');
  for (const id of conf.learnersNext) {
    assert(conf.votersOutgoing.includes(id), 'a next learner is an outgoing voter');
    assert(!conf.voters.includes(id), 'a next learner is not an incoming voter');
  }
  if (!isJoint(conf)) {
    assert(!conf.autoLeave, 'only a joint configuration is left automatically');
  }
}

interface MembershipDraft {
  readonly voters: Set<ReplicaId>;
  votersOutgoing: Set<ReplicaId>;
  readonly learners: Set<ReplicaId>;
  readonly learnersNext: Set<ReplicaId>;
  autoLeave: boolean;
}

function draftOf(conf: ConfState): MembershipDraft {
  return {
    voters: new Set(conf.voters),
    votersOutgoing: new Set(conf.votersOutgoing),
    learners: new Set(conf.learners),
    learnersNext: new Set(conf.learnersNext),
    autoLeave: conf.autoLeave,
  };
}

function applyChanges(draft: MembershipDraft, changes: readonly SingleChange[]): void {
  for (const { kind, replica } of changes) {
    // As in etcd/raft, replica 0 marks a change that is to be ignored.
    if (replica !== 0) applyChange(draft, kind, replica);
  }
  if (draft.voters.size === 0) throw new ConfChangeError('removed all voters');
}

function applyChange(draft: MembershipDraft, kind: ConfChangeKind, replica: ReplicaId): void {
  if (kind === ConfChangeKind.update) return;
  draft.voters.delete(replica);
  draft.learners.delete(replica);
  draft.learnersNext.delete(replica);
  if (kind === ConfChangeKind.addVoter) draft.voters.add(replica);
  if (kind === ConfChangeKind.addLearner) {
    const next = draft.votersOutgoing.has(replica) ? draft.learnersNext : draft.learners;
    next.add(replica);
  }
}

function confStateOf(draft: MembershipDraft): ConfState {
  const conf: ConfState = {
    voters: ascending(draft.voters),
    votersOutgoing: ascending(draft.votersOutgoing),
    learners: ascending(draft.learners),
    learnersNext: ascending(draft.learnersNext),
    autoLeave: draft.autoLeave,
  };
  checkConfState(conf);
  return conf;
}

function symmetricDifference(before: readonly ReplicaId[], after: ReadonlySet<ReplicaId>): number {
  let kept = 0;
  for (const id of before) if (after.has(id)) kept += 1;
  return before.length - kept + (after.size - kept);
}

function ascending(ids: ReadonlySet<ReplicaId>): ReplicaId[] {
  return [...ids].sort((a, b) => a - b);
}
