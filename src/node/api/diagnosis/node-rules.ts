// Turns what a node reports about itself (its state, disk and event loop) into findings: the
// problems that `kommander explain` shows, each with its evidence and the next step.

import { isNearlyFull, thresholds } from '../../../base/thresholds.ts';
import { durationText, emptiedFinding, listed, sizeText } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Finding, NodeReport } from '../../shared/index.ts';
import { otherDirectoryFinding } from '../../shared/index.ts';
import type { StoreReport } from './facts.ts';
import { memoryFinding } from './state-rules.ts';

/** Why a node is refused or has failed. */
export function failureFinding({ nodeId, failure }: NodeReport): Finding | undefined {
  if (failure === undefined) return undefined;
  const evidence = [`${failure.code}: ${failure.message}`];
  switch (failure.code) {
    case 'NODE_WIPED':
      return emptiedFinding(nodeId, ['NODE_WIPED: its peers know it with another directory']);
    case 'NODE_REPLACED':
    case 'NODE_OUTDATED':
      return otherDirectoryFinding(nodeId, evidence);
    case 'NODE_REMOVED':
      return {
        ...removalFinding(nodeId, 'NODE_REMOVED: it has stopped, and its data is kept'),
        severity: 'critical',
      };
    default:
      return {
        cause: 'node-failed',
        severity: 'critical',
        nodeId,
        summary: `node ${nodeId} has stopped taking part in the cluster`,
        evidence,
        nextStep: failure.code.startsWith('WAL_')
          ? 'Stop the node, check its disk, run `kommander wal verify DIR`, and start it again.'
          : 'Stop this process and do what the error says. `kommander members` at another node shows the cluster without it.',
      };
  }
}

export function removalFinding(nodeId: NodeId, evidence: string): Finding {
  return {
    cause: 'node-removed',
    severity: 'info',
    nodeId,
    summary: `node ${nodeId} was removed from the cluster, and is refused from now on`,
    evidence: [evidence],
    nextStep: `Nothing, if that was intended. To bring it back, start ${nodeId} on an empty directory, with the options listen and join (--listen HOST:PORT --join HOST:PORT).`,
  };
}

export function nodeFindings(report: NodeReport, stores: readonly StoreReport[] = []): Finding[] {
  const rules = [memoryFinding, syncFinding, loopFinding, formingFinding];
  const findings = [spaceFinding(report, stores), ...rules.map((rule) => rule(report))];
  return findings.filter((finding) => finding !== undefined);
}

export function isExpired({ certificate, wallMs }: NodeReport): boolean {
  return certificate !== undefined && certificate.endsAtMs < wallMs;
}

function spaceFinding(
  { nodeId, disk: { space, fullMs } }: NodeReport,
  stores: readonly StoreReport[],
): Finding | undefined {
  const evidence = space
    ? [`${sizeText(space.freeBytes)} of ${sizeText(space.totalBytes)} are free`]
    : [];
  const logs = stores.find((each) => each.kind === 'largestLogs')?.logs;
  if (logs !== undefined) evidence.push(`its largest logs are ${logs}`);
  const logAdvice =
    logs === undefined
      ? ''
      : ' While a majority has room, `setRetention` or `kommander partitions retention` shortens a log.';
  const nextStep = `Enlarge the disk or free some space on it, but delete nothing in the data directory. No restart is needed.${logAdvice}`;
  if (fullMs !== undefined) {
    evidence.unshift(`its log store has refused writes for ${durationText(fullMs)}`);
    const summary = `the disk of node ${nodeId} is full: it stores nothing, so its replicas fall behind`;
    return { cause: 'disk-full', severity: 'critical', nodeId, summary, evidence, nextStep };
  }
  if (space === undefined || !isNearlyFull(space)) return undefined;
  const summary = `the disk of node ${nodeId} is nearly full`;
  return { cause: 'disk-nearly-full', severity: 'warning', nodeId, summary, evidence, nextStep };
}

function syncFinding({ nodeId, disk, blocked, electionMs }: NodeReport): Finding | undefined {
  const { syncMs = 0, busyMs } = disk;
  const isStalled = busyMs >= Math.max(thresholds.delayElections * electionMs, 2 * syncMs);
  const evidence: string[] = [];
  if (isStalled) evidence.push(`one write has been running for ${durationText(busyMs)}`);
  if (syncMs >= thresholds.slowSyncMs)
    evidence.push(`its recent syncs took ${durationText(syncMs)} each (median)`);
  if (blocked?.isByDisk)
    evidence.push(
      `${durationText(blocked.agoMs)} ago the node stood still for ${durationText(blocked.forMs)} while it wrote its log`,
    );
  if (evidence.length === 0) return undefined;
  return {
    cause: 'disk-slow',
    severity: isStalled ? 'critical' : 'warning',
    nodeId,
    summary: `the disk of node ${nodeId} ${isStalled ? 'does not respond' : 'is slow'}`,
    evidence,
    nextStep:
      'See what else uses the disk or the processors (`iostat -x 1`), and give the data directory a local disk of its own.',
  };
}

function loopFinding({ nodeId, blocked, electionMs }: NodeReport): Finding | undefined {
  if (blocked === undefined || blocked.isByDisk) return undefined;
  return {
    cause: 'event-loop-blocked',
    severity: 'warning',
    nodeId,
    summary:
      blocked.forMs < electionMs
        ? `the event loop of node ${nodeId} has been busy with long turns`
        : `node ${nodeId} stood still for longer than its election timeout`,
    evidence: [
      `${durationText(blocked.agoMs)} ago its timer was ${durationText(blocked.forMs)} late; the election timeout is ${durationText(electionMs)}`,
    ],
    nextStep:
      'If a finding names a slow command, query or migration, begin there. If none does, look for a lack of processors or for swapping (`vmstat 1`), a paused container, or other code that runs for long, from which the option worker (--worker-thread) protects the node. As a last resort, raise the option electionTicks (--election-ticks) on all nodes.',
  };
}

function formingFinding({ nodeId, state, connections }: NodeReport): Finding | undefined {
  if (state !== 'forming') return undefined;
  const missing = connections.flatMap(({ peer, isConnected }) => (isConnected ? [] : peer));
  return {
    cause: 'cluster-forming',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} has no cluster yet: one forms when all first members have met`,
    evidence: [
      missing.length > 0
        ? `it is not connected to ${listed(missing)}`
        : 'it waits for their answers',
    ],
    nextStep: 'Start all of them with the same list in the option members (--members).',
  };
}
