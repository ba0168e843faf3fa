// The finding about a member of a grown cluster whose options would let it found another cluster on
// an empty directory.

import { hostOf } from '../../../cluster/hosts.ts';
import type { Finding } from '../../shared/index.ts';
import type { Facts } from './facts.ts';

export function founderFindings({ ownReport, loneFounders = [], machines }: Facts): Finding[] {
  if (ownReport.connections.length === 0) return [];
  // The nodes of one host usually share a disk, whose loss leaves no cluster behind.
  const hosts = new Set(machines?.map.sites.map(hostOf));
  const isOneHost = hosts.size === 1 && !hosts.has(undefined);
  return loneFounders.toSorted().map((nodeId) => ({
    cause: 'join-advised',
    severity: isOneHost ? 'info' : 'warning',
    nodeId,
    summary: `on an empty directory, node ${nodeId} would form a second cluster, whose writes would be lost`,
    evidence: [
      `its options let it form a cluster alone, but its cluster has ${ownReport.connections.length + 1} members`,
    ],
    nextStep: `Restart ${nodeId} with its directory and the options nodeId, listen and join (--node-id ${nodeId} --listen HOST:PORT --join HOST:PORT,…), where join names other members. Leave out members and bootstrapExpect.`,
  }));
}
