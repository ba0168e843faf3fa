// Names the builds (frozen bundles of a service's code) that a backup needs. A backup has no code,
// so the deployment that restores it must include them.

import { type PartitionMap, spaceOf } from '../../cluster/partition-map.ts';
import type { BuildHistory } from '../../ports/builds.ts';
import type { PartitionId } from '../../ports/wal.ts';

export interface NeededBuilds {
  /** The service's name, or `stateMachine`. */
  readonly machine: string;
  /** Their hashes, in the order in which the cluster has run them. */
  readonly builds: readonly string[];
}

/** A partition's state, and its version; 0 if it has none yet. */
interface PartitionVersion {
  readonly partitionId: PartitionId;
  readonly machineVersion?: number | undefined;
}

/** The builds that lead from these states to the latest version in the map. */
export function buildsFrom(map: PartitionMap, states: readonly PartitionVersion[]): NeededBuilds[] {
  return (map.builds?.histories ?? []).flatMap((history) => {
    const machineStates = states.filter(
      ({ partitionId }) => (spaceOf(map, partitionId) ?? 0) === history.space,
    );
    const oldest = machineStates.reduce(
      (least, each) => Math.min(least, oldestOf(history, each)),
      Infinity,
    );
    const builds = history.versions.flatMap(({ number, build }, at, all) =>
      number >= oldest || at === all.length - 1 ? build : [],
    );
    const machine = map.machines[history.space] ?? 'stateMachine';
    return builds.length === 0 ? [] : { machine, builds: [...new Set(builds)] };
  });
}

/** A single backup does not record the versions of its states, so use the history's lower bound. */
function oldestOf({ versions }: BuildHistory, { machineVersion }: PartitionVersion): number {
  return machineVersion ?? versions.at(-1)?.since ?? 0;
}

/** One item for each service. */
export function mergeNeededBuilds(needs: readonly NeededBuilds[]): NeededBuilds[] {
  return [...Map.groupBy(needs, ({ machine }) => machine)].map(([machine, all]) => ({
    machine,
    builds: [...new Set(all.flatMap(({ builds }) => builds))],
  }));
}
