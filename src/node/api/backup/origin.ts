// Gives the shipper of a continuous backup (`src/backup`) the cuts, copies and entries of the
// cluster.

import type { HeldBase, Origin, WantedBase } from '../../../backup/origin.ts';
import { KommanderError } from '../../../base/errors.ts';
import { isAvailable, poll } from '../../peers/index.ts';
import { partitionOf } from '../../replica/index.ts';
import {
  clusterIdOf,
  gapsOf,
  isWrite,
  payloadTimestamp,
  takeRequestId,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { memberWithoutCuts, takeCut } from './cut.ts';
import { entriesIn } from './entries.ts';
import { type BackupWork, isOutdated } from './local-copies.ts';
import { versionOn } from './remote-copies.ts';
import { catchUp, holdOn } from './sources.ts';

export function originOf(api: Api): Origin {
  const { settings, cluster, replicas, time } = api;
  return {
    clock: settings.clock,
    observe: api.observe,
    clusterId: clusterIdOf(cluster.genesis),
    unique: () => `${partitionOf(replicas, 0).raft.id}-${takeRequestId(api.node).toString(36)}`,
    system() {
      const { applying, raft, gaps } = partitionOf(replicas, 0);
      const timestamp = time.hybrid.now();
      return { index: applying.lastApplied, term: raft.currentTerm, timestamp, gaps };
    },
    mayMerge: () => isAvailable(api.peers, 'backups'),
    async takeCut(known, signal) {
      const peer = memberWithoutCuts(api);
      if (peer === undefined) return await takeCut({ api, signal }, known);
      throw new KommanderError(
        `a continuous backup needs all members, and "${peer}" runs an earlier release; upgrade it`,
        { code: 'UPGRADE_NEEDED', details: { peer } },
      );
    },
    async hold(wanted, signal) {
      const isGone = (): boolean =>
        cluster.map.entries.get(wanted.partitionId)?.rangeVersion !== wanted.rangeVersion;
      if (isGone()) return undefined;
      return await hold({ api, signal, isForCut: true }, wanted).catch((error: unknown) => {
        if (!isOutdated(error) && !isGone()) throw error;
        return undefined;
      });
    },
    entries: (range, signal) => entriesIn({ api, signal }, range),
    timestampOf: (entry) => (isWrite(entry) ? payloadTimestamp(entry) : undefined),
  };
}

async function hold(work: BackupWork, wanted: WantedBase): Promise<HeldBase> {
  const { api, signal } = work;
  const { partitionId, rangeVersion } = wanted;
  signal?.throwIfAborted();
  const { nodeId } = await catchUp(work, { partitionId, rangeVersion });
  // A peer holds one copy of a partition for this node, and would drop that of a single backup.
  if (nodeId !== api.settings.nodeId)
    await poll(api.peers, { deadlineMs: Infinity, signal }, () => !api.backups.isRunning);
  const copy = await holdOn(work, nodeId, wanted);
  const { index, term, timestamp, ...content } = copy.facts;
  const machineVersion = await versionOn(work, nodeId, { partitionId, index }).catch(
    (error: unknown) => {
      copy.free();
      throw error;
    },
  );
  const gaps = gapsOf(api.cluster.genesis.gaps, partitionId);
  return {
    index,
    term,
    timestamp,
    gaps,
    content,
    machineVersion,
    pieces: () => copy.pieces(0),
    free: () => copy.free(),
  };
}
