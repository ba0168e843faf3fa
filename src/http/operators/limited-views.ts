// What the answers about the cluster show to a token without full access: names, counts and times,
// but no text that may come from the application, such as an error, a statement or a path into the
// state. The texts are removed from the finished answer, so it does not matter which node or
// release has made them.
//
// A new cause of findings has no evidence here until it is listed, and a new field of a report does
// not compile until it has a row.

import type { BackupStatus } from '../../node/shared/api/backup.ts';
import type { FindingCause } from '../../node/shared/api/causes.ts';
import type {
  ClusterOverview,
  Explanation,
  Finding,
  NodeReport,
} from '../../node/shared/api/diagnosis.ts';
import type { NodeStatus } from '../../node/shared/api/node.ts';
import type { UpgradeStatus } from '../../node/shared/api/upgrade.ts';
import type { MachineVersions } from '../../node/shared/api/versions.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import { isOfLibrary } from '../../services/service/commands.ts';
import type { Attached } from '../group.ts';

type Machines = Attached['namedMachines'];

/** Stands in place of a text. */
export const withheld = '(may quote the application, and needs a token with full access)';

/** The causes whose evidence is only about nodes, disks, clocks and connections, or counts. */
const causesWithoutQuotes: ReadonlySet<FindingCause> = new Set([
  'node-failed',
  'directory-emptied',
  'directory-refused',
  'certificate-expired',
  'certificate-refused',
  'wrong-secret',
  'node-mismatched',
  'node-down',
  'connection-dropped',
  'node-unreachable',
  'disk-full',
  'memory-full',
  'upgrade-needed',
  'code-edited',
  'node-starting',
  'cluster-forming',
  'quorum-lost',
  'quorum-unreachable',
  'consumer-overtaken',
  'entry-unsendable',
  'link-cut',
  'disk-slow',
  'event-loop-blocked',
  'apply-slow',
  'overloaded',
  'no-leader',
  'writes-waiting',
  'replica-lagging',
  'rows-stranded',
  'sessions-filling',
  'backup-damaged',
  'backup-keep-unclear',
  'consumer-stuck',
  'events-failed',
  'messages-waiting',
  'messages-failed',
  'messages-looping',
  'schedule-overdue',
  'schedule-failed',
  'jobs-failed',
  'jobs-waiting',
  'queues-nearly-full',
  'queue-paused',
  'runs-stranded',
  'runs-failed',
  'run-ids-dropped',
  'runs-dropped',
  'service-absent',
  'index-missing',
  'registry-failing',
  'host-shared',
  'join-advised',
  'voters-differ',
  'frames-too-small',
  'clock-off',
  'disk-nearly-full',
  'memory-nearly-full',
  'certificate-unusable',
  'certificate-expiring',
  'log-long',
  'clock-jumped',
  'node-removed',
  'no-report',
] as const);

/** The findings that the library adds to the health of any service, in its own words. */
const causesOfEveryService: ReadonlySet<FindingCause> = new Set([
  'messages-waiting',
  'messages-failed',
  'messages-looping',
  'state-lacks-fields',
] as const);

/** For each field: `true` if it is shown as it is, or what is shown of it. */
type View<Value> = {
  readonly [Name in keyof Required<Value>]:
    | true
    | ((field: NonNullable<Value[Name]>) => Value[Name]);
};

const reportView: View<NodeReport> = {
  nodeId: true,
  release: true,
  state: true,
  failure: true,
  wallMs: true,
  uptimeMs: true,
  electionMs: true,
  replicaCount: true,
  leaderCount: true,
  meters: true,
  disk: true,
  blocked: true,
  certificate: true,
  connections: true,
  removals: true,
  memory: true,
  largestStates: true,
  clockJump: true,
  zone: true,
  rangeChanges: (all) => all.map((each) => ({ ...each, problem: each.problem && withheld })),
  differences: (all) => all.map((each) => ({ ...each, path: each.path && withheld })),
  digestFailures: (all) => all.map(withoutMessage),
  bugs: (all) => all.map(withoutMessage),
};

export function limitedExplanation(explanation: Explanation, machines: Machines): Explanation {
  return shown(explanation, {
    nodeId: true,
    reportedBy: true,
    leaders: true,
    findings: (all) => all.map((each) => limitedFinding(each, machines)),
    partition: (partition) => ({
      ...partition,
      replicas: partition.replicas.map((each) => ({
        ...each,
        stopped: each.stopped && withoutMessage(each.stopped),
      })),
    }),
  });
}

export function limitedOverview(overview: ClusterOverview, machines: Machines): ClusterOverview {
  return shown(overview, {
    nodeId: true,
    clusterId: true,
    partitions: true,
    findings: (all) => all.map((each) => limitedFinding(each, machines)),
    nodes: (all) =>
      all.map((each) => ({ ...each, report: each.report && shown(each.report, reportView) })),
    services: (all) => all.map(withoutSteps),
    backup: limitedBackup,
  });
}

export function limitedStatus(status: NodeStatus): NodeStatus {
  const { partitions, backup } = status;
  return {
    ...status,
    partitions: partitions.map((each) => ({ ...each, stopped: each.stopped && withheld })),
    ...(backup && { backup: limitedBackup(backup) }),
  };
}

export function limitedUpgrade(status: UpgradeStatus): UpgradeStatus {
  return shown(status, {
    nodes: true,
    features: true,
    wayBack: true,
    machines: (all) =>
      all.map((machine) => ({
        ...withoutSteps(machine),
        nodes: machine.nodes.map((each) => ({
          ...each,
          ...(each.problem && { problem: withheld }),
        })),
        heldBackBy: machine.heldBackBy.map((each) =>
          obstaclesWithoutQuotes.includes(each.reason) ? each : withoutMessage(each),
        ),
      })),
  });
}

const obstaclesWithoutQuotes: readonly MachineVersions['heldBackBy'][number]['reason'][] = [
  'olderCode',
  'otherCode',
  'noPrevious',
  'holdVersions',
  'holdGeneration',
  'earlierRelease',
  'down',
  'unanswered',
];

/**
 * The library's rules quote only in the evidence. The `health` of an application may do so
 * anywhere.
 */
function limitedFinding(finding: Finding, machines: Machines): Finding {
  const { cause, service } = finding;
  if (
    service === undefined ||
    causesOfEveryService.has(cause) ||
    isLibraryService(machines[service])
  )
    return causesWithoutQuotes.has(cause) ? finding : { ...finding, evidence: [withheld] };
  return {
    ...finding,
    summary: `the function health of ${service} reports a problem`,
    evidence: [withheld],
    nextStep: 'Run `kommander explain` with a token that has full access.',
  };
}

function isLibraryService(machine: Machines[string] | undefined): boolean {
  const { definition } = Object(machine) as { readonly definition?: AnyDefinition };
  return definition !== undefined && isOfLibrary(definition);
}

/** The failure may be the error of a machine's `snapshot`. */
function limitedBackup(backup: BackupStatus): BackupStatus {
  return { ...backup, failure: backup.failure && withheld };
}

function withoutMessage<Value extends { readonly message: string }>(value: Value): Value {
  return { ...value, message: withheld };
}

/** A step is a statement of a migration, with its literals. */
function withoutSteps<Value extends Pick<MachineVersions, 'progress'>>(value: Value): Value {
  const { progress } = value;
  if (progress === undefined) return value;
  const running = progress.running.map((each) => ({
    ...each,
    ...(each.step && { step: withheld }),
  }));
  return { ...value, progress: { ...progress, running } };
}

/** Leaves out the fields that have no row. */
function shown<Value extends object>(value: Value, view: View<Value>): Value {
  const rows = view as Partial<Record<string, true | ((field: unknown) => unknown)>>;
  const fields = Object.entries(value).flatMap(([name, field]: [string, unknown]) => {
    const row = rows[name];
    if (row === undefined) return [];
    return [[name, row === true || field === undefined ? field : row(field)]];
  });
  return Object.fromEntries(fields) as Value;
}
