// What the tests of sessions and tickets share: each kind of state machine, and answers that get
// lost.

import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { opened } from './backups.ts';
import { type Journal, journal } from './journal.ts';
import { codeOf, type NodeCluster, type NodeClusterOptions } from './node-cluster.ts';

/** Three nodes, of which "a" leads partition 1. A checkpoint leaves no log. */
export async function ledCluster(
  settings: Partial<NodeOptions> = {},
  options: NodeClusterOptions = {},
): Promise<NodeCluster> {
  const compaction = { trailingEntries: 0, logOnlyCompaction: 'checkpoint' } as const;
  const cluster = await opened({ ...options, settings: { ...compaction, ...settings } });
  await cluster.makeLeader('a');
  return cluster;
}

/**
 * Journals that outlive their nodes.
 * @param lag entries at the end that a store does not call durable yet
 */
export function ownStores(lag = 0): (nodeId: string) => StateMachine {
  const stores = new Map<string, Journal>();
  return (nodeId) => {
    const store = stores.get(nodeId) ?? journal();
    stores.set(nodeId, store);
    let calls = 0;
    return {
      ...store,
      appliedIndex: () => store.entries.at(calls++ === 0 ? -1 : -1 - lag)?.index ?? 0,
    };
  };
}

/** Each of them keeps the session table in another way. */
export const machineKinds: Readonly<Record<string, () => NodeClusterOptions>> = {
  'a state machine with snapshots': () => ({}),
  'a state machine without snapshots': () => ({ machine: () => ({ apply: journal().apply }) }),
  'a state machine with its own store': () => ({ machine: ownStores() }),
  'a state machine whose own store lags': () => ({ machine: ownStores(1) }),
  'no state machine': () => ({ machine: undefined }),
};

/** With "c" down: compacts the log, restarts the others, and has "c" catch up and lead. */
export async function compactAndRestart(cluster: NodeCluster): Promise<void> {
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(300);
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await cluster.leader();
  await cluster.converge();
  await cluster.makeLeader('c');
}

export async function codeOfFailure(cluster: NodeCluster, call: Promise<unknown>): Promise<string> {
  return codeOf(await cluster.driveFailure(call));
}
