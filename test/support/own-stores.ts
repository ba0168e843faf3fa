// A state machine whose store is an object that outlasts its node: a list of keys, and an index.

import { utf8Bytes, utf8Text } from '../../src/base/bytes.ts';
import type { SnapshotData, StateMachine } from '../../src/ports/state-machine.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

export interface KeyStore {
  index: number;
  /** An entry that is applied twice is here twice. */
  keys: string[];
}

export function emptyStore(): KeyStore {
  return { index: 0, keys: [] };
}

export function keyMachine(store: KeyStore, canSplit = false): StateMachine {
  const bytesOf = (keys: string[]) => utf8Bytes(JSON.stringify({ index: store.index, keys }));
  const parsed = async (data: SnapshotData) => JSON.parse(utf8Text(await data.bytes())) as KeyStore;
  return {
    apply(entries) {
      for (const { index, data } of entries)
        Object.assign(store, { index, keys: [...store.keys, utf8Text(data)] });
    },
    appliedIndex: () => store.index,
    snapshot: () => bytesOf(store.keys),
    restore: async (data) => void Object.assign(store, await parsed(data)),
    query: () => utf8Bytes(store.keys.join()),
    ...(canSplit && {
      snapshotRange: (range) => bytesOf(store.keys.filter((key) => range.has(key))),
      async restoreRange(range, data) {
        const added = data === undefined ? [] : (await parsed(data)).keys;
        store.keys = [...store.keys.filter((key) => !range.has(key)), ...added];
      },
    }),
  };
}

export interface StoreCluster extends NodeCluster {
  store(nodeId: string, partitionId?: number): KeyStore;
  /** Writes through node a, in turn with and without a session. @returns the keys */
  write(prefix: string, count: number): Promise<string[]>;
  checkpoint(partitionId?: number): Promise<void>;
}

export function storeCluster(
  options: NodeClusterOptions,
  machineOf: (store: KeyStore, nodeId: string, partitionId: number) => StateMachine,
): StoreCluster {
  const stores: Record<string, KeyStore> = {};
  const store = (nodeId: string, id = 1) => (stores[`${nodeId} ${id}`] ??= emptyStore());
  const cluster = nodeCluster({
    ...options,
    machine: (nodeId, id) => machineOf(store(nodeId, id), nodeId, id),
  });
  return Object.assign(cluster, {
    store,
    async write(prefix: string, count: number) {
      const keys = Array.from({ length: count }, (_, at) => `${prefix}${at}`);
      const node = cluster.node('a');
      for (const [at, key] of keys.entries())
        await cluster.drive(node.route(key).replicate('add', key, { retry: at % 2 === 0 }));
      await cluster.run(30);
      return keys;
    },
    async checkpoint(partitionId = 1) {
      await cluster.drive(cluster.node('a').checkpoint(partitionId));
      await cluster.run(30);
    },
  });
}
