// Handles calls from client programs over the network: the public methods of a node, with one more
// check. An entry that makes `apply` throw stops every replica. Therefore, a client's command
// reaches the log only after the state machine has accepted it.

import { KommanderError } from '../base/errors.ts';
import { isThenable, onRejection } from '../base/thenables.ts';
import type { NodeCalls, ProposeCall } from '../ports/calls.ts';
import { isForOperators } from '../services/service/answer-query.ts';
import { isServing } from './api/index.ts';
import type { Layers } from './layers.ts';
import type { Partition } from './replica/index.ts';
import {
  checkedRead,
  defersToLeader,
  leaderNode,
  noLeader,
  notOffered,
  partitionOf,
  queryHere,
  queryThere,
  refusedByMachine,
  routedVersion,
} from './replica/index.ts';
import type { NodeSettings, RaftNode } from './shared/index.ts';
import { jsonOf } from './shared/index.ts';

/** @param node the public interface of `layers` */
export function nodeCalls(layers: Layers, node: RaftNode): NodeCalls {
  return {
    entryBytesMax: layers.settings.entryBytesMax,
    statusJson: () => JSON.stringify(node.status()),
    isReady: () => isServing(layers.api),
    async propose(call) {
      const { partitionId, type, data, signal } = call;
      checkAccepted(partitionOf(layers.replicas, partitionId), call);
      const options = signal === undefined ? {} : { signal };
      const commit = await node.replicate(partitionId, type, data, options);
      const { index, term, timestamp, result } = commit;
      return { index, term, timestamp, resultJson: jsonOf(result) };
    },
    async read({ partitionId, query, consistency, maxStalenessMs, signal }) {
      if (isForOperators(query)) throw refusedByMachine('query', undefined);
      const read = checkedRead(layers.replicas, {
        consistency,
        maxStalenessMs,
        ...(signal && { signal }),
      });
      const rangeVersion = routedVersion(layers.replicas, partitionId);
      const partition = partitionOf(layers.replicas, partitionId);
      const ask = defersToLeader(layers.replicas, partition) ? queryThere : queryHere;
      return ask(layers.replicas, partition, { ...read, rangeVersion }, query);
    },
    members: () => node.status().roster,
    leaderOf(partitionId) {
      const partition = partitionOf(layers.replicas, partitionId);
      const leader = leaderNode(layers.replicas, partition);
      if (leader === undefined) throw noLeader(layers.replicas, partition);
      return leader;
    },
    changeMembership: ({ partitionId, changes, signal }) =>
      // oxlint-disable-next-line typescript/no-deprecated -- This call promises exactly one step.
      node.changeMembership(partitionId, changes, signal === undefined ? {} : { signal }),
  };
}

/** The calls of a node that listens before it has a cluster; `joined` is undefined until then. */
export function callsOnceJoined(
  { nodeId, entryBytesMax }: NodeSettings,
  joined: () => NodeCalls | undefined,
): NodeCalls {
  const callsFor = (partitionId: number): NodeCalls => {
    const calls = joined();
    if (calls !== undefined) return calls;
    throw new KommanderError(`"${nodeId}" has not joined a cluster yet; ask another node`, {
      code: 'NO_REPLICA',
      details: { partitionId, members: [] },
    });
  };
  const status = { nodeId, state: 'forming', roster: [], partitions: [] };
  return {
    entryBytesMax,
    statusJson: () => joined()?.statusJson() ?? JSON.stringify(status),
    isReady: () => joined()?.isReady() ?? false,
    members: () => joined()?.members() ?? [],
    propose: async (call) => callsFor(call.partitionId).propose(call),
    read: async (call) => callsFor(call.partitionId).read(call),
    leaderOf: (partitionId) => callsFor(partitionId).leaderOf(partitionId),
    changeMembership: async (call) => callsFor(call.partitionId).changeMembership(call),
  };
}

/** Only `true` accepts a command, so an `accepts()` that returns nothing rejects everything. */
export function checkAccepted(
  { id, machine }: Pick<Partition, 'id' | 'machine'>,
  { type, data }: Pick<ProposeCall, 'type' | 'data'>,
): void {
  if (machine?.accepts === undefined) throw notOffered(id, 'writes', 'accepts');
  let isAccepted: unknown;
  try {
    isAccepted = machine.accepts(type, data);
  } catch (error) {
    throw refusedByMachine('command', error);
  }
  if (isAccepted === true) return;
  if (!isThenable(isAccepted)) throw refusedByMachine('command', undefined);
  // If this promise is rejected, the unhandled rejection must not end the process.
  onRejection(isAccepted, () => {});
  throw refusedByMachine(
    'command',
    new Error('its accepts() returned a promise instead of a boolean'),
  );
}
