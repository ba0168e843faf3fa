// The simulated operator of a cluster with fixed nodes. When a node is refused because its disk was
// emptied, the operator readmits it after a while or gives it up. The node that is asked may crash,
// pause or be cut off, so the operator asks until the readmission is done.

import { must } from '../../../base/assert.ts';
import { isFormerReplicaIdOf } from '../../../cluster/roster.ts';
import { isJoint, membersOf } from '../../../raft/membership.ts';
import { membersOfPartition } from '../checks/outcome.ts';
import { anyOf, oneOf, randomStreamOf } from '../plan/options.ts';
import { ViolationError } from '../records/violation.ts';
import {
  callNode,
  type Host,
  type NodeProcess,
  openProcesses,
  partitionIds,
  raftOf,
  type World,
} from '../world.ts';
import { loseHost } from './node-processes.ts';

/** Milliseconds between two checks of a readmission. */
const pollMs = 100;
/** One in this many wiped nodes is abandoned instead of readmitted. */
const givenUpOneIn = 4;

/** Called when a node reports that the cluster has refused it. */
export function noteRefused(world: World, { host, number }: NodeProcess): void {
  if (host.expectedLoss === 'readmission') return;
  if (host.expectedLoss !== 'wiped') {
    throw new ViolationError(
      'A node is refused only when its disk was emptied',
      `${host.nodeId} was refused`,
    );
  }
  world.coverage.wipedRefused += 1;
  const random = randomStreamOf(world.settings.seed, `operator ${host.nodeId} ${number}`);
  // Where partitions change no node is given up, because a merge may wait for any member.
  if (random.below(givenUpOneIn) === 0 && world.ranges === undefined) {
    loseHost(world, host);
    return;
  }
  host.expectedLoss = 'readmission';
  const poll = (): void => {
    if (world.violation !== undefined || host.expectedLoss !== 'readmission') return;
    if (isReadmitted(world, host)) {
      host.expectedLoss = undefined;
      world.coverage.readmitted += 1;
      world.log.record('readmitted', { nodeId: host.nodeId }, {});
      return;
    }
    const calledProcess = anyOf(random, openProcesses(world));
    if (host.nodeProcess?.layers?.node.state === 'refused')
      callNode(world, calledProcess, (node) => node.readmit(host.nodeId));
    world.time.setTimer(pollMs, poll);
  };
  world.time.setTimer(random.below(oneOf(random, [10, 1_000, 5_000])), poll);
}

/** Whether the node runs, and no member of any partition lists one of its former replica ids. */
function isReadmitted(world: World, host: Host): boolean {
  if (host.nodeProcess?.layers?.node.state !== 'running') return false;
  return [0, ...partitionIds(world)].every((partitionId) => {
    const currentReplicaId = raftOf(host.nodeProcess, partitionId)?.id ?? 0;
    const members = membersOfPartition(world, partitionId);
    const isSettled = (nodeProcess: NodeProcess): boolean => {
      const { confState } = must(raftOf(nodeProcess, partitionId), 'a member has a replica');
      return (
        !isJoint(confState) &&
        !membersOf(confState).some((id) => isFormerReplicaIdOf(currentReplicaId, id))
      );
    };
    return members.length > 0 && members.every(isSettled);
  });
}
