// Checks a running node by what it reports over its HTTP API. It measures nothing itself, and asks
// no other node.

import { isKommanderError } from '../../base/errors.ts';
import { durationText, listed, twoVotersAdvice, twoVotersIn } from '../../base/wording.ts';
import type { ClusterOverview, ConnectionReport, Finding, NodeReport } from '../../index.ts';
import { askedUrl, callRoute, textOf } from '../remote/requests.ts';
import { type Target, targetAt } from '../remote/target.ts';
import type { Wire } from '../remote/wire.ts';
import {
  type Check,
  checkNames,
  type Examination,
  failed,
  ok,
  unchecked,
  warning,
} from './check.ts';
import { judgeMemory } from './memory.ts';
import {
  judgeClocks,
  judgeExpiry,
  judgeFiles,
  judgeSpace,
  judgeSync,
  judgeVersions,
} from './verdicts.ts';

/** Findings with these causes have checks of their own, which also show a healthy value. */
const measuredCauses = /^(?:disk-|memory-|clock-|certificate-(?:expir|unusable))/;

/** @throws as `callRoute` */
export async function examineRunning(target: Target): Promise<Examination> {
  const { nodeId, nodes, findings, partitions } = await callRoute<ClusterOverview>(
    target,
    '/v1/cluster',
  );
  const url = askedUrl(target);
  const nodeFindings = findings.filter(
    (each) => each.nodeId === nodeId && !measuredCauses.test(each.cause),
  );
  const checks = [
    ...nodeFindings.map((finding) => judgeFinding(finding, 'node')),
    judgeFiles(await filesMaxOf(targetAt(url, target.credentials)), 'the node'),
  ];
  const report = nodes.find((node) => node.nodeId === nodeId)?.report;
  if (!report) return { nodeId, isRunning: true, checks };
  if (nodeFindings.length === 0)
    checks.push(ok('node', `${nodeId} has been running for ${durationText(report.uptimeMs)}`));
  checks.push(
    ...judgeReport(report, findings),
    ...judgeMemory(report, findings),
    ok('ports', `the HTTP API answers at ${url}`),
    judgeOthers(findings.filter((each) => each.nodeId !== nodeId && each.severity !== 'info')),
    ...judgeVoters(partitions),
    ...judgeReleases(nodes),
  );
  return { nodeId, isRunning: true, checks };
}

/** Like `examineRunning`, with a line for each check that cannot be made from elsewhere. */
export async function examineRemotely(target: Target): Promise<Examination> {
  const examination = await examineRunning(target);
  const uncheckedItems = checkNames
    .filter((name) => !examination.checks.some((check) => check.name === name))
    .map((name) => unchecked(name, 'needs the options of the node, on its host'));
  return { ...examination, checks: [...examination.checks, ...uncheckedItems] };
}

function judgeFinding(
  { severity, summary, evidence: [first], nextStep }: Wire<Finding>,
  name: Check['name'],
): Check {
  return (severity === 'critical' ? failed : warning)(
    name,
    first ? `${summary} (${first})` : summary,
    nextStep,
  );
}

/** Infinite if the node does not report its limit. */
async function filesMaxOf(target: Target): Promise<number> {
  try {
    const metrics = await textOf(target, '/metrics');
    return Number(/^process_max_fds\S* (\d+)$/m.exec(metrics)?.[1] ?? Infinity);
  } catch (error) {
    if (isKommanderError(error)) return Infinity;
    throw error;
  }
}

function judgeCertificates(report: Wire<NodeReport>, findings: readonly Wire<Finding>[]): Check[] {
  const { nodeId, certificate, wallMs } = report;
  const found = findings.filter(
    ({ cause, nodeId: subject }) =>
      subject === nodeId && cause.startsWith('certificate-') && measuredCauses.test(cause),
  );
  if (found.length > 0) return found.map((finding) => judgeFinding(finding, 'certificate'));
  // Only the node knows the lifetime, and it has not warned.
  return [
    certificate
      ? judgeExpiry(certificate.file, { ...certificate, wallMs, warningMs: 0 })
      : ok('certificate', 'none that can expire is used between nodes'),
  ];
}

function judgeReport(report: Wire<NodeReport>, findings: readonly Wire<Finding>[]): Check[] {
  const { disk, electionMs, connections } = report;
  return [
    disk.space
      ? judgeSpace(disk.space, typeof disk.fullMs === 'number')
      : unchecked('disk', 'its log store tells no free space'),
    judgeRecentSyncs(disk, electionMs),
    judgeClocks(connections.flatMap(({ peer, clock }) => (clock ? { peer, ...clock } : []))),
    ...judgeCertificates(report, findings),
    ...(connections.length === 0
      ? [ok('peers', 'it is the only member')]
      : connections.map(judgeConnection)),
  ];
}

function judgeRecentSyncs({ syncMs, busyMs }: Wire<NodeReport>['disk'], electionMs: number): Check {
  if (busyMs >= electionMs)
    return failed(
      'sync',
      `one write has been running for ${durationText(busyMs)}`,
      'Check the disk: `iostat -x 1`, `dmesg`.',
    );
  return typeof syncMs === 'number'
    ? judgeSync('its recent syncs', { syncMs, electionMs })
    : unchecked(
        'sync',
        'the node has synced too little lately',
        'Ask again while it takes writes.',
      );
}

function judgeConnection({ peer, endpoint, silentMs, failure }: Wire<ConnectionReport>): Check {
  const who = `${peer} at ${endpoint ?? 'an unknown address'}`;
  if (silentMs === 0) return ok('peers', `in contact with ${who}`);
  // A refusal quotes the other side's error, which says the same again.
  const [reason] = failure?.split(/: [A-Z_]+: /) ?? [];
  const found = `no contact with ${who} for ${durationText(silentMs)}${reason ? `: ${reason}` : ''}`;
  return warning('peers', found, 'Run `kommander explain`.');
}

/** The trouble of other nodes fails the check of this node only when it takes the quorum away. */
function judgeOthers(findings: readonly Wire<Finding>[]): Check {
  const fatal = findings.find(({ cause }) => cause.startsWith('quorum-'));
  const first = fatal ?? findings[0];
  if (first === undefined)
    return ok('cluster', 'nothing is reported about other nodes or partitions');
  const more = findings.length > 1 ? ` (and ${findings.length - 1} more)` : '';
  return (fatal ? failed : warning)('cluster', first.summary + more, 'Run `kommander explain`.');
}

function judgeVoters(partitions: Wire<ClusterOverview>['partitions']): Check[] {
  const pairs = partitions.filter(({ voters }) => voters.length === 2);
  const found = twoVotersIn(pairs.map(({ partitionId }) => partitionId));
  return found === undefined ? [] : [warning('cluster', found, twoVotersAdvice)];
}

function judgeReleases(nodes: Wire<ClusterOverview>['nodes']): Check[] {
  const silent = nodes.flatMap(({ nodeId, report }) => (report ? [] : nodeId));
  return [
    judgeVersions(
      nodes.flatMap(({ nodeId, report }) => (report ? [[nodeId, report.release] as const] : [])),
    ),
    ...(silent.length === 0 ? [] : [unchecked('versions', `no report from ${listed(silent)}`)]),
  ];
}
