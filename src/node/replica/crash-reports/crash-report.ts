// Crash reports. A replica writes one when an internal check fails; the simulator takes them too. A
// report contains the last inputs of the core, its state before and after them, and the context
// that a replay needs, but none of the application's data. The number of files is limited, and an
// error while writing one is only logged. Option and event names still use the former term,
// "evidence".

import { must } from '../../../base/assert.ts';
import { releaseVersion } from '../../../base/release.ts';
import { recordOf } from '../../../raft/recording/recording-reader.ts';
import { clusterIdOf } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import {
  type CrashReport,
  type CrashReportFailure,
  writeCrashReport,
} from './crash-report-file.ts';

/**
 * Files that a node writes between two starts, so that a fault which stops a thousand replicas at
 * once does not block the node.
 */
const filesPerStartMax = 16;

/**
 * Makes a crash report from a replica's current state. @param failure the reason why it stops, if
 * it does
 */
export function crashReportOf(
  replicas: Replicas,
  partition: Partition,
  failure?: unknown,
): CrashReport {
  return {
    libraryVersion: releaseVersion,
    clusterId: clusterIdOf(replicas.cluster.genesis),
    nodeId: replicas.settings.nodeId,
    incarnation: replicas.node.incarnation,
    partitionId: partition.id,
    replicaIds: Object.fromEntries(replicas.peers.replicaIds),
    takenAtMs: replicas.settings.clock.wallMs(),
    failure: failure === undefined ? undefined : failureOf(failure),
    record: must(recordOf(partition.raft), 'a node records the inputs of every core'),
  };
}

function failureOf(failure: unknown): CrashReportFailure {
  if (!(failure instanceof Error)) {
    return { name: 'thrown', message: String(failure), stack: undefined };
  }
  const { name, message, stack } = failure;
  return { name, message, stack };
}

/**
 * Writes a crash report for a replica that stops, if the option `evidenceDirectory` is set.
 *
 * @returns the path of the file; undefined if none was written
 */
export function keepCrashReport(
  replicas: Replicas,
  partition: Partition,
  failure: unknown,
): string | undefined {
  const { evidenceDirectory: directory } = replicas.settings;
  if (directory === undefined) return undefined;
  const report = (error: unknown): void => {
    const fields = { partitionId: partition.id, directory, error };
    replicas.observe({ level: 'error', name: 'evidence-not-written', fields });
  };
  if (replicas.crashReports.count >= filesPerStartMax) {
    report(
      new Error(
        `this node has already written ${filesPerStartMax} crash reports since its start, the maximum`,
      ),
    );
    return undefined;
  }
  replicas.crashReports.count += 1;
  try {
    return writeCrashReport(directory, crashReportOf(replicas, partition, failure));
  } catch (error) {
    report(error);
    return undefined;
  }
}
