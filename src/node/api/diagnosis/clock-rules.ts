// The diagnosis rules for wall clocks: one that differs from the others, and one that has jumped.
// `ownReport` is the report of the node that was asked, and `aheadMs` is relative to its clock.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, few, listed, timeText } from '../../../base/wording.ts';
import type { Finding, NodeReport } from '../../shared/index.ts';
import type { Facts } from './facts.ts';

export function clockFindings({ ownReport, reports }: Facts): Finding[] {
  const differences = differenceFindings(ownReport);
  const isStillOff = ({ nodeId }: NodeReport): boolean =>
    differences.some((finding) => finding.nodeId === nodeId);
  return [...differences, ...reports.filter((report) => !isStillOff(report)).flatMap(jumpFinding)];
}

/**
 * A clock is blamed only if more than half of the known clocks agree with each other and differ
 * from it.
 */
function differenceFindings(own: NodeReport): Finding[] {
  const self = { nodeId: own.nodeId, aheadMs: 0, errorMs: 0 };
  type Reading = typeof self;
  const clocks = [
    self,
    ...own.connections.flatMap(({ peer, clock }) => (clock ? { nodeId: peer, ...clock } : [])),
  ];
  const agree = (one: Reading, other: Reading): boolean =>
    Math.abs(one.aheadMs - other.aheadMs) <= thresholds.clockOffMs + one.errorMs + other.errorMs;
  const median = clocks.toSorted((a, b) => a.aheadMs - b.aheadMs)[clocks.length >> 1] ?? self;
  const agreeing = clocks.filter((clock) => agree(clock, median));
  const shown = ({ nodeId, aheadMs }: Reading): string =>
    `the clock of ${nodeId} shows ${timeText(own.wallMs + aheadMs)}`;
  const finding = {
    cause: 'clock-off',
    severity: 'warning',
    nextStep:
      'Synchronise the time (`timedatectl status` on Linux). Certificates and signed calls depend on it; timestamps follow the majority of the clocks.',
  } as const;
  if (2 * agreeing.length <= clocks.length) {
    const summary = `the clocks of ${listed(clocks.map(({ nodeId }) => nodeId))} differ, and no majority tells which is right`;
    return [{ ...finding, summary, evidence: few(clocks.map(shown)) }];
  }
  const others = listed(agreeing.map(({ nodeId }) => nodeId).sort());
  return clocks
    .filter((clock) => !agreeing.includes(clock))
    .map((clock) => {
      const offMs = clock.aheadMs - median.aheadMs;
      const summary = `the clock of node ${clock.nodeId} is ${durationText(Math.abs(offMs))} ${offMs > 0 ? 'ahead of' : 'behind'} those of ${others}`;
      return { ...finding, nodeId: clock.nodeId, summary, evidence: [clock, median].map(shown) };
    });
}

function jumpFinding({ nodeId, clockJump, wallMs }: NodeReport): Finding[] {
  if (clockJump === undefined) return [];
  const { byMs, isForward, agoMs } = clockJump;
  return [
    {
      cause: 'clock-jumped',
      severity: 'info',
      nodeId,
      summary: `the clock of node ${nodeId} jumped ${isForward ? 'forward' : 'back'} by ${durationText(byMs)}, ${durationText(agoMs)} ago`,
      evidence: [`it shows ${timeText(wallMs)} now`],
      nextStep:
        'Find out what set it (`journalctl -u systemd-timesyncd -u chrony`), or whether the host was suspended. Timestamps follow the majority of the clocks.',
    },
  ];
}
