// The versions of services in a continuous backup: tells the shipper which versions the partitions
// have, and adds to the status of an upgrade which versions the backup's recovery points (cuts)
// need (`src/backup/versions.ts`).

import type { ServiceVersion } from '../backup/origin.ts';
import { machineField } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { hasReplica, machineNameOf, planSwitch, surveyVersions } from '../node/replica/index.ts';
import type { MachineVersions } from '../node/shared/index.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { Continuous } from './state.ts';

/** Asks the members only about partitions of which this node has no replica. @throws ABORTED */
export async function serviceVersions(
  { replicas, cluster: { map } }: Api,
  signal: AbortSignal,
): Promise<Map<PartitionId, ServiceVersion>> {
  const servicePartitions = [...replicas.partitions.values()].filter(
    ({ id, versionState }) => versionState !== undefined && map.entries.has(id),
  );
  const remoteIds = new Set(
    servicePartitions.filter((each) => !hasReplica(each)).map(({ id }) => id),
  );
  const memberVersions =
    remoteIds.size > 0 ? await surveyVersions(replicas, [...remoteIds], { signal }) : undefined;
  const versions = new Map<PartitionId, ServiceVersion>();
  for (const partition of servicePartitions) {
    const { id, versionState } = partition;
    const { version = 0 } =
      (memberVersions && remoteIds.has(id)
        ? planSwitch(memberVersions, id)
        : versionState?.facts) ?? {};
    const machine = machineField(map, id).machine ?? machineNameOf(replicas, partition);
    if (version > 0) versions.set(id, { machine, version });
  }
  return versions;
}

/**
 * Adds the versions that the backup needs. Until those are known, every version that a node has
 * counts as needed, so that no code is deleted.
 */
export function withBackupNeeds(
  continuous: Continuous,
  versions: MachineVersions,
): MachineVersions {
  // `needs` has, for each service, the oldest version needed to restore the newest cut
  // (`ofNewestCut`), and to restore any cut (`ofAnyCut`).
  const { marks, needs } = continuous.localState.summary;
  const { machine, nodes, neededVersion } = versions;
  const { ofNewestCut = 0, ofAnyCut = 0 } = needs?.find((each) => each.machine === machine) ?? {};
  // Without `marks` (fingerprints of the backup's records) there is no recovery point yet, and the
  // first one will have the versions of that time.
  if (marks.length === 0 || neededVersion === undefined)
    return { ...versions, backupNeededVersion: ofAnyCut };
  const oldestVersion = Math.min(...nodes.map((each) => each.oldestVersion));
  return {
    ...versions,
    neededVersion: Math.min(neededVersion, Math.max(ofNewestCut, oldestVersion)),
    backupNeededVersion: ofAnyCut,
  };
}
