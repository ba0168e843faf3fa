// Makes one row for each service in `node.overview()`, by adding up what the replicas of its
// partitions have reported: versions, size, timers, and the lag of each consumer (a named
// subscriber of events). A consumer's `parts` are its backlogs in the single partitions. A build is
// the bundled code of a version. Version 0 means that a partition has no version yet, or that it is
// unknown.

import type { MachineVersions, ServiceOverview } from '../../shared/index.ts';
import type { Facts } from './facts.ts';
import { consumersIn, consumerTroubleOf, delayMsOf, latestReports } from './service-rules.ts';

/** The troubles of a consumer: it has lost unread events, has commands refused, or lags. */
const worstFirst = ['overtaken', 'blocking', 'stuck'] as const;

export function serviceRows({
  ownReport: { wallMs },
  versions = [],
  services = [],
}: Facts): ServiceOverview[] {
  const byMachine = Map.groupBy(latestReports(services), ({ machine }) => machine);
  return versions
    .filter(({ isBuiltIn }) => !isBuiltIn)
    .map((machineVersions) => {
      const { machine, versions: groups, progress } = machineVersions;
      const builds = buildRows(machineVersions);
      const reports = byMachine.get(machine) ?? [];
      const groupsWithVersion = groups.filter(({ version }) => version > 0);
      const withVersionCount = sum(groupsWithVersion, ({ partitionIds }) => partitionIds.length);
      const firstDueMs = reports.reduce(
        (first, { dueMs = Infinity }) => Math.min(first, dueMs),
        Infinity,
      );
      return {
        machine,
        versions: groupsWithVersion.map(({ version }) => version),
        ...(builds.length > 0 && { builds }),
        ...(progress && { progress }),
        partitionCount: sum(groups, ({ partitionIds }) => partitionIds.length),
        unreportedCount: Math.max(0, withVersionCount - reports.length),
        stateBytes: sum(reports, ({ stateBytes = 0 }) => stateBytes),
        timers: {
          count: sum(reports, ({ timerCount }) => timerCount),
          dueInMs: Number.isFinite(firstDueMs) ? firstDueMs - wallMs : undefined,
          failedCount: sum(reports, ({ failedTimer }) => failedTimer?.count ?? 0),
        },
        consumers: consumersIn(reports).map(({ name, parts }) => ({
          name,
          delayMs: largest(parts, (part) => delayMsOf(part, wallMs)),
          fullness: largest(parts, ({ fullness }) => fullness),
          failedCount: sum(parts, ({ failedCount }) => failedCount),
          trouble: worstFirst.find((stage) =>
            parts.some((part) => consumerTroubleOf(part, wallMs) === stage),
          ),
        })),
      };
    });
}

function buildRows({
  nodes,
  versions,
  builds = [],
}: MachineVersions): NonNullable<ServiceOverview['builds']> {
  const running = builds.flatMap(({ version, build }) =>
    versions.some((each) => each.version === version) ? build : [],
  );
  return [...new Set([...running, ...nodes.flatMap(({ build }) => build ?? [])])].map((build) => ({
    build,
    isRunning: running.includes(build),
    nodeIds: nodes.flatMap((each) => (each.build === build ? each.nodeId : [])),
  }));
}

function sum<Item>(items: readonly Item[], measure: (item: Item) => number): number {
  return items.reduce((total, item) => total + measure(item), 0);
}

function largest<Item>(items: readonly Item[], measure: (item: Item) => number): number {
  return items.reduce((most, item) => Math.max(most, measure(item)), -Infinity);
}
