// Decides the next step of a readmission in one group (dissertation 4.2.1, 4.3); pure functions. In
// a readmission, a node that lost its disk rejoins under a new replica id. One joint change demotes
// the former replica to a learner and adds the new one as a learner. When the new one has caught
// up, it becomes a voter, and the former one is removed. Until then, the former replica stays as a
// learner that no node answers for. Its presence is the only record that the new one is to become a
// voter, and it is enough for a new leader to continue.

import { isFormerReplicaIdOf, isRemoved, type Roster } from '../../../cluster/roster.ts';
import { type ConfChange, ConfChangeKind, Transition } from '../../../raft/conf-change.ts';
import { isJoint, membersOf } from '../../../raft/membership.ts';
import type { ConfState, ReplicaId } from '../../../raft/types.ts';

/** The former replica ids in `conf` of the member whose current id is `present`, ascending. */
export function formerReplicas(conf: ConfState, present: ReplicaId): ReplicaId[] {
  return membersOf(conf).filter((replica) => isFormerReplicaIdOf(present, replica));
}

/**
 * Whether the member has lost its vote in a readmission, and is to get it back. Only such a member
 * has several learner replicas: its former one and its new one.
 */
export function isReturning(
  { voters, learners }: Pick<ConfState, 'voters' | 'learners'>,
  present: ReplicaId,
): boolean {
  const isOwn = (replica: ReplicaId): boolean =>
    replica === present || isFormerReplicaIdOf(present, replica);
  return !voters.some(isOwn) && learners.filter(isOwn).length > 1;
}

/**
 * The next change of the group; undefined if none is needed or possible now.
 *
 * @param present     the current replica id of each member
 * @param isCaughtUp  whether a learner has the entries that the leader has committed
 */
export function nextReadmissionStep(
  conf: ConfState,
  present: Iterable<ReplicaId>,
  isCaughtUp: (replica: ReplicaId) => boolean,
): ConfChange | undefined {
  if (isJoint(conf)) return undefined;
  for (const replica of present) {
    for (const former of formerReplicas(conf, replica)) {
      const changes = stepOf(conf, { former, replica }, isCaughtUp);
      if (changes.length === 0) continue;
      return { transition: Transition.auto, changes, context: new Uint8Array(0) };
    }
  }
  return undefined;
}

/**
 * Removes a replica of a node that has left the cluster. A leader that had not heard of the node's
 * removal may have added the replica.
 */
export function leftoverRemoval(conf: ConfState, roster: Roster): ConfChange | undefined {
  const replica = membersOf(conf).find((each) => isRemoved(roster, each));
  if (replica === undefined) return undefined;
  const changes = [{ kind: ConfChangeKind.remove, replica }];
  return { transition: Transition.auto, changes, context: new Uint8Array(0) };
}

function stepOf(
  conf: ConfState,
  { former, replica }: { readonly former: ReplicaId; readonly replica: ReplicaId },
  isCaughtUp: (replica: ReplicaId) => boolean,
): ConfChange['changes'] {
  const { addVoter, addLearner, remove } = ConfChangeKind;
  const removal = { kind: remove, replica: former };
  if (conf.voters.includes(replica)) return [removal];
  const isLearner = conf.learners.includes(replica);
  if (conf.voters.includes(former)) {
    const demotion = { kind: addLearner, replica: former };
    return isLearner ? [demotion] : [demotion, { kind: addLearner, replica }];
  }
  // The former replica was a learner, so the new one stays a learner too.
  if (!isLearner) return [removal, { kind: addLearner, replica }];
  return isCaughtUp(replica) ? [removal, { kind: addVoter, replica }] : [];
}
