// Stores the level that all members are known to have.

import { ownGeneration } from '../../../base/release.ts';
import { releaseOf } from '../../peers/features.ts';
import { levelOf } from '../../peers/releases.ts';
import { encodeNumber, metaKeys } from '../../shared/formats/meta.ts';
import type { Replicas } from '../state/context.ts';
import { storeMeta } from './queue.ts';

/** @param unheardLevel counts for the members that this node has not heard itself */
export function reviewLevel(replicas: Replicas, unheardLevel: number): void {
  const { releases, replicaIds } = replicas.peers;

  const levels = [...replicaIds.keys()].map((nodeId) => {
    const release = releaseOf(replicas.peers, nodeId);
    return release === undefined ? unheardLevel : levelOf(release.generation);
  });
  const level = Math.min(levelOf(ownGeneration), ...levels);
  if (level === releases.clusterLevel) return;
  releases.clusterLevel = level;
  storeMeta(replicas, metaKeys.clusterLevel, encodeNumber(level));
}
