// A finding is a problem that `explain` reports. Its next step often recommends CLI commands, most
// of which reach a node only through its HTTP port. A node without such a port adds a sentence that
// says so.

import type { Explanation, Finding, FindingCause, KommanderNode } from '../../shared/index.ts';

/**
 * The causes whose next steps may name such a command. The advice is chosen by cause, because every
 * release sends the cause of a state machine's finding to its peers, and the other fields are free
 * text.
 */
const causesThatNeedPort: ReadonlySet<FindingCause> = new Set<FindingCause>([
  'node-failed',
  'directory-emptied',
  'directory-refused',
  'node-down',
  'node-unreachable',
  'memory-full',
  'replica-stopped',
  'database-damaged',
  'replica-in-doubt',
  'replicas-differ',
  'quorum-unreachable',
  'link-cut',
  'slow-command',
  'slow-migration',
  'slow-query',
  'apply-slow',
  'no-leader',
  'writes-waiting',
  'range-change-stuck',
  'replica-lagging',
  'backup-behind',
  'backup-damaged',
  'messages-failed',
  'schedule-overdue',
  'schedule-failed',
  'jobs-failed',
  'jobs-waiting',
  'queues-nearly-full',
  'queue-paused',
  'runs-stranded',
  'runs-failed',
  'host-shared',
  'apply-bug',
  'digest-failed',
  'memory-nearly-full',
  'log-long',
  'no-report',
]);

const advice =
  "The command line reaches only nodes that have the option http, such as http: { listen: '127.0.0.1:7101' }.";

/** Reads `http` at each call, because the port is attached after the node has opened. */
export function withAdviceOnPort(
  { http }: Pick<KommanderNode, 'http'>,
  explanation: Explanation,
): Explanation {
  if (http !== undefined) return explanation;
  return { ...explanation, findings: explanation.findings.map(advised) };
}

function advised(finding: Finding): Finding {
  if (!causesThatNeedPort.has(finding.cause)) return finding;
  return { ...finding, nextStep: `${finding.nextStep} ${advice}` };
}
