// Puts a node together in this thread: the Raft node, with services and backups attached to it.
// The public `openNode` is in `open/open.ts`.

import type { Layers } from '../node/layers.ts';
import { raftNodeOf } from '../node/node.ts';
import { type CoreTrace, checkedSettings, openRaftLayers } from '../node/opening.ts';
import type { KommanderNode, NodeOptions } from '../node/shared/index.ts';
import { backUp } from '../node-backup/backup.ts';
import { loadBackup } from '../node-backup/continuous.ts';
import { serviceMethods } from '../node-services/methods.ts';
import { attachBackups } from './backups.ts';
import { attachServices, ownerOf } from './services.ts';

export async function openNode(options: NodeOptions): Promise<KommanderNode> {
  return nodeOf(await openLayers(options, nodeOf));
}

/**
 * @param publicNodeOf creates the public interface, which handles calls from client programs
 * @param onBuilt is called before anything is restored
 */
export async function openLayers(
  given: NodeOptions,
  publicNodeOf: (layers: Layers) => KommanderNode,
  trace?: CoreTrace,
  onBuilt?: (layers: Layers) => void,
): Promise<Layers> {
  const settings = checkedSettings(given);
  const backup = settings.backup && (await loadBackup(settings.backup, settings.clock));
  return openRaftLayers(given, settings, {
    publicNodeOf,
    trace,
    onBuilt(layers, meta) {
      onBuilt?.(layers);
      attachBackups(layers, backup, meta);
      attachServices(layers);
    },
  });
}

/** The public interface of an open node. */
export function nodeOf(layers: Layers): KommanderNode {
  const raftNode = raftNodeOf(layers);
  const { route, splitPartition, mergePartitions } = raftNode;
  // It stays the same object, because `explain` looks for the HTTP port that is added to it later.
  const node: KommanderNode = Object.assign(raftNode, {
    ...serviceMethods(() => owner, layers.settings, { route, splitPartition, mergePartitions }),
    backup: ({ signal } = {}) => backUp(layers.api, signal),
  } satisfies Partial<KommanderNode>);
  const owner = ownerOf(layers, node);
  return node;
}
