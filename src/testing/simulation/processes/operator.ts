// The operator of a simulated cluster: a node that is refused because its disk was emptied is readmitted after a while,
// or given up. Whoever is asked may crash, stand still or be cut off meanwhile; the operator asks again until it is done.

import { must } from '../../../base/assert.ts';
import { isFormerOf } from '../../../cluster/roster.ts';
import { isJoint, membersOf } from '../../../raft/membership.ts';
import { membersOfPartition } from '../checks/outcome.ts';
import { anyOf, oneOf, streamOf } from '../plan/options.ts';
import { ViolationError } from '../records/violation.ts';
import {
  callNode,
  type Life,
  openLives,
  partitionIds,
  raftOf,
  type Seat,
  type World,
} from '../world.ts';
import { loseSeat } from './lives.ts';

/** Milliseconds between two looks at what became of a readmission. */
const lookMs = 100;
/** Of so many emptied nodes one is given up. */
const givenUpOneIn = 4;

/** A node says that its disk was emptied. */
export function noteRefused(world: World, { seat, number }: Life): void {
  if (seat.expected === 'readmission') return;
  if (seat.expected !== 'wiped') {
    throw new ViolationError(
      'A node is refused only when its disk was emptied',
      `${seat.nodeId} was refused`,
    );
  }
  world.coverage.wipedRefused += 1;
  const random = streamOf(world.settings.seed, `operator ${seat.nodeId} ${number}`);
  // A merge may wait for any member.
  if (random.below(givenUpOneIn) === 0 && world.ranges === undefined) {
    loseSeat(world, seat);
    return;
  }
  seat.expected = 'readmission';
  const look = (): void => {
    if (world.violation !== undefined || seat.expected !== 'readmission') return;
    if (isReadmitted(world, seat)) {
      seat.expected = undefined;
      world.coverage.readmitted += 1;
      world.log.note('readmitted', { nodeId: seat.nodeId }, {});
      return;
    }
    const asked = anyOf(random, openLives(world));
    if (seat.life?.host?.node.state === 'refused')
      callNode(world, asked, (node) => node.readmit(seat.nodeId));
    world.time.setTimer(lookMs, look);
  };
  world.time.setTimer(random.below(oneOf(random, [10, 1_000, 5_000])), look);
}

/** The node runs, and no current voter of a partition knows any of its former numbers. */
function isReadmitted(world: World, seat: Seat): boolean {
  if (seat.life?.host?.node.state !== 'running') return false;
  return [0, ...partitionIds(world)].every((partitionId) => {
    const present = raftOf(seat.life, partitionId)?.id ?? 0;
    const members = membersOfPartition(world, partitionId);
    const isSettled = (life: Life): boolean => {
      const { confState } = must(raftOf(life, partitionId), 'a member has a replica');
      return !isJoint(confState) && !membersOf(confState).some((id) => isFormerOf(present, id));
    };
    return members.length > 0 && members.every(isSettled);
  });
}
